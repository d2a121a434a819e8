// Subscribes to a user's channel with SwiftCentrifuge. `fetchToken`, `refetch` and `show` are your own functions.
// They run outside the UI thread. Retain the `Inbox` object.
import Foundation
import SwiftCentrifuge

final class Inbox: CentrifugeSubscriptionDelegate {
    let client = CentrifugeClient(
        endpoint: "wss://push.example.com/main/connection/websocket",
        config: CentrifugeClientConfig(tokenGetter: { _, completion in fetchToken(completion) }))

    func start() throws {
        try client.newSubscription(channel: "user:17", delegate: self).subscribe()
        client.connect()
    }

    func onSubscribed(_ sub: CentrifugeSubscription, _ event: CentrifugeSubscribedEvent) {
        if !event.recovered { refetch() }
    }

    func onPublication(_ sub: CentrifugeSubscription, _ event: CentrifugePublicationEvent) {
        show(String(decoding: event.data, as: UTF8.self))
    }
}
