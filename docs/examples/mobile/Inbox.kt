// Subscribes to a user's channel with centrifuge-java. `fetchToken`, `refetch` and `show` are your own functions.
// They run outside the UI thread.
import io.github.centrifugal.centrifuge.*

fun startInbox(): Client {
    val options = Options()
    options.tokenGetter = object : ConnectionTokenGetter() {
        override fun getConnectionToken(event: ConnectionTokenEvent, callback: TokenCallback) =
            fetchToken { error, token -> callback.Done(error, token) }
    }
    val client = Client("wss://push.example.com/main/connection/websocket", options, object : EventListener() {})
    client.newSubscription("user:17", object : SubscriptionEventListener() {
        override fun onSubscribed(sub: Subscription, event: SubscribedEvent) {
            if (!event.recovered) refetch()
        }
        override fun onPublication(sub: Subscription, event: PublicationEvent) = show(String(event.data))
    }).subscribe()
    client.connect()
    return client
}
