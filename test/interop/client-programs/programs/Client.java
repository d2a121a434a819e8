import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.net.http.WebSocket;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.CountDownLatch;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Java's own HTTP client, as it is: with each request on plain HTTP it offers HTTP/2. */
public class Client {
    static final HttpClient client = HttpClient.newHttpClient();
    static String bus, channel, last;

    static String find(String pattern, String text) {
        Matcher matcher = Pattern.compile(pattern).matcher(text);
        return matcher.find() ? matcher.group(1) : null;
    }

    static String post(String path, String body) throws InterruptedException {
        var request = HttpRequest.newBuilder(URI.create(bus + "/" + path))
            .header("Content-Type", "application/json").POST(BodyPublishers.ofString(body)).build();
        while (true) {
            try {
                var reply = client.send(request, BodyHandlers.ofString());
                if (reply.statusCode() == 200) return reply.body();
            } catch (IOException broken) {
                // Tried again.
            }
            Thread.sleep(200);
        }
    }

    static void publish() throws Exception {
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String body = lines.readLine(); body != null; body = lines.readLine()) {
            post("publish", body);
            System.out.println("ok");
        }
    }

    static void poll() throws Exception {
        for (String cursor = "earliest"; ; ) {
            String text = post("poll", "{\"channels\":[\"%s\"],\"cursor\":\"%s\",\"timeout\":20}".formatted(channel, cursor));
            cursor = find("\"cursor\":\"([^\"]+)\"", text);
            System.out.println(text);
        }
    }

    static void events() throws Exception {
        for (; ; Thread.sleep(200)) {
            var request = HttpRequest.newBuilder(URI.create(bus + "/events?channel=" + channel + "&from=earliest"));
            if (last != null) request.header("Last-Event-ID", last);
            try {
                var reply = client.send(request.build(), BodyHandlers.ofLines());
                if (reply.statusCode() == 200) reply.body().forEach(line -> {
                    if (line.startsWith("id: ")) last = line.substring(4);
                    if (line.startsWith("data: ")) System.out.println(line.substring(6));
                });
            } catch (IOException | RuntimeException broken) {
                // Tried again.
            }
        }
    }

    /** Prints each message, and says when the socket is over. */
    static class Listener implements WebSocket.Listener {
        final CountDownLatch end = new CountDownLatch(1);
        String text = "";

        public CompletionStage<?> onText(WebSocket socket, CharSequence data, boolean isLast) {
            text += data;
            if (isLast) {
                if (text.contains("\"type\":\"message\"")) {
                    last = find("\"message_id\":\"([^\"]+)\"", text);
                    System.out.println(text);
                }
                text = "";
            }
            socket.request(1);
            return null;
        }

        public CompletionStage<?> onClose(WebSocket socket, int code, String reason) {
            end.countDown();
            return null;
        }

        public void onError(WebSocket socket, Throwable error) {
            end.countDown();
        }
    }

    static void socket() throws Exception {
        for (; ; Thread.sleep(200)) {
            var listener = new Listener();
            var from = last == null ? "earliest" : last;
            try {
                client.newWebSocketBuilder().subprotocols("carillon.v1")
                    .buildAsync(URI.create(bus.replace("http", "ws") + "/socket"), listener).join()
                    .sendText("{\"type\":\"subscribe\",\"subscription\":1,\"channels\":[\"%s\"],\"from\":\"%s\"}".formatted(channel, from), true);
                listener.end.await();
            } catch (CompletionException refused) {
                // Tried again.
            }
        }
    }

    public static void main(String[] args) throws Exception {
        bus = args[1];
        channel = args[2];
        switch (args[0]) {
            case "publish" -> publish();
            case "poll" -> poll();
            case "events" -> events();
            default -> socket();
        }
    }
}
