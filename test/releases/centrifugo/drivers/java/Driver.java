// Runs apps with centrifuge-java, the SDK for Android. ../../driver.ts describes the commands and the events.

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.*;
import io.github.centrifugal.centrifuge.*;
import java.io.*;
import java.net.*;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import java.util.function.Function;

public class Driver {
  public static void main(String[] args) throws Exception {
    var apps = new HashMap<String, App>();
    var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      var command = JsonParser.parseString(line).getAsJsonObject();
      apps.computeIfAbsent(command.get("app").getAsString(), id -> new App(id, command)).run(command);
    }
    System.exit(0);
  }
}

class App {
  static final Gson gson = new Gson();

  final String id;
  final String backend;
  final Client client;

  App(String id, JsonObject command) {
    this.id = id;
    backend = command.get("backend").getAsString();
    var options = new Options();
    options.setTimeout(60_000);
    options.setMinReconnectDelay(100);
    options.setMaxReconnectDelay(500);
    options.setTokenGetter(new ConnectionTokenGetter() {
      public void getConnectionToken(ConnectionTokenEvent event, TokenCallback callback) {
        fetchToken("", callback);
      }
    });
    client = new Client(command.get("url").getAsString(), options, new EventListener() {
      public void onConnecting(Client client, ConnectingEvent event) {
        emit("connecting", "", Map.of("code", event.getCode()));
      }

      public void onConnected(Client client, ConnectedEvent event) {
        emit("connected", "", Map.of());
      }

      public void onDisconnected(Client client, DisconnectedEvent event) {
        emit("disconnected", "", Map.of("code", event.getCode()));
      }

      public void onError(Client client, ErrorEvent event) {
        emit("error", "", describeError(event.getError()));
      }
    });
  }

  void run(JsonObject command) throws Exception {
    var channel = command.has("channel") ? command.get("channel").getAsString() : "";
    var type = command.get("type").getAsString();
    switch (type) {
      case "connect" -> client.connect();
      case "disconnect" -> client.disconnect();
      case "subscribe" -> getOrCreateSubscription(channel, command).subscribe();
      case "unsubscribe" -> client.getSubscription(channel).unsubscribe();
      case "publish" -> {
        var data = channel.equals("bytes")
            ? Base64.getDecoder().decode(command.get("base64").getAsString())
            : command.get("data").toString().getBytes(UTF_8);
        client.publish(channel, data, reply(channel, result -> Map.of()));
      }
      case "history" -> {
        var options = new HistoryOptions.Builder()
            .withLimit(command.get("limit").getAsInt())
            .withReverse(command.get("reverse").getAsBoolean())
            .build();
        client.history(channel, options, reply(channel, result -> Map.of(
            "publications", result.getPublications().stream().map(each -> parse(each.getData())).toList())));
      }
      case "presence" -> client.presence(channel, reply(channel, result -> Map.of(
          "clients", result.getClients().values().stream().map(App::describeInfo).toList())));
      case "presenceStats" -> client.presenceStats(channel, reply(channel, result -> Map.of(
          "numClients", result.getNumClients(), "numUsers", result.getNumUsers())));
      default -> throw new IllegalArgumentException(type);
    }
  }

  Subscription getOrCreateSubscription(String channel, JsonObject command) throws Exception {
    var existing = client.getSubscription(channel);
    if (existing != null) return existing;

    var options = new SubscriptionOptions();
    options.setJoinLeave(command.has("joinLeave"));
    if (command.has("getToken")) {
      options.setTokenGetter(new SubscriptionTokenGetter() {
        public void getSubscriptionToken(SubscriptionTokenEvent event, TokenCallback callback) {
          fetchToken(channel, callback);
        }
      });
    }
    return client.newSubscription(channel, options, new SubscriptionEventListener() {
      public void onSubscribing(Subscription subscription, SubscribingEvent event) {
        emit("subscribing", channel, Map.of("code", event.getCode()));
      }

      public void onSubscribed(Subscription subscription, SubscribedEvent event) {
        emit("subscribed", channel, Map.of("wasRecovering", event.wasRecovering(), "recovered", event.getRecovered()));
      }

      public void onUnsubscribed(Subscription subscription, UnsubscribedEvent event) {
        emit("unsubscribed", channel, Map.of("code", event.getCode()));
      }

      public void onPublication(Subscription subscription, PublicationEvent event) {
        if (channel.equals("bytes")) {
          emit("publication", channel, Map.of("base64", Base64.getEncoder().encodeToString(event.getData())));
          return;
        }
        var data = parse(event.getData());
        var info = describeInfo(event.getInfo());
        emit("publication", channel, Map.of("data", data, "offset", event.getOffset(), "info", info));
        if (data.getAsJsonObject().has("isLast")) subscription.unsubscribe();
      }

      public void onJoin(Subscription subscription, JoinEvent event) {
        emit("join", channel, Map.of("info", describeInfo(event.getInfo())));
      }

      public void onLeave(Subscription subscription, LeaveEvent event) {
        emit("leave", channel, Map.of("info", describeInfo(event.getInfo())));
      }

      public void onError(Subscription subscription, SubscriptionErrorEvent event) {
        emit("error", channel, describeError(event.getError()));
      }
    });
  }

  void fetchToken(String channel, TokenCallback callback) {
    String token;
    try (var body = new URL(backend + "/token?channel=" + URLEncoder.encode(channel, UTF_8)).openStream()) {
      token = new String(body.readAllBytes(), UTF_8);
    } catch (IOException error) {
      callback.Done(error, null);
      return;
    }
    callback.Done(token.isEmpty() ? new UnauthorizedException() : null, token);
  }

  <T> ResultCallback<T> reply(String channel, Function<T, Map<String, ?>> describe) {
    return (error, result) -> emit("reply", channel, error == null ? describe.apply(result) : describeError(error));
  }

  void emit(String type, String channel, Map<String, ?> fields) {
    var event = new HashMap<String, Object>(fields);
    event.putAll(Map.of("app", id, "type", type, "channel", channel));
    System.out.println(gson.toJson(event));
  }

  static Map<String, ?> describeError(Throwable error) {
    for (var cause = error; cause != null; cause = unwrap(cause)) {
      if (cause instanceof ReplyError reply) return Map.of("code", reply.getCode());
    }
    return Map.of("failure", error.toString());
  }

  static Throwable unwrap(Throwable error) {
    if (error instanceof SubscriptionSubscribeError wrapper) return wrapper.getError();
    if (error instanceof SubscriptionRefreshError wrapper) return wrapper.getError();
    if (error instanceof RefreshError wrapper) return wrapper.getError();
    return error.getCause();
  }

  static Map<String, ?> describeInfo(ClientInfo info) {
    if (info == null) return Map.of();
    return Map.of("user", info.getUser(), "client", info.getClient(),
        "connInfo", parse(info.getConnInfo()), "chanInfo", parse(info.getChanInfo()));
  }

  static JsonElement parse(byte[] json) {
    return json == null ? JsonNull.INSTANCE : JsonParser.parseString(new String(json, UTF_8));
  }
}
