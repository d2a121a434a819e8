// Subscribes to a user's channel with centrifuge-dart. `fetchToken`, `refetch` and `show` are your own functions.
import 'dart:convert';
import 'package:centrifuge/centrifuge.dart';

Future<Client> startInbox() async {
  final client = createClient('wss://push.example.com/main/connection/websocket',
      ClientConfig(getToken: (_) => fetchToken()));
  final inbox = client.newSubscription('user:17');
  inbox.subscribed.listen((event) {
    if (!event.recovered) refetch();
  });
  inbox.publication.listen((event) => show(utf8.decode(event.data)));
  await inbox.subscribe();
  await client.connect();
  return client;
}
