// Publishes a message with an idempotency key, and retries temporary errors at the next node.
import java.io.IOException;
import java.net.URI;
import java.net.http.*;
import java.time.Duration;
import java.util.*;

public class Publisher {
    static final List<String> nodes = List.of("http://127.0.0.1:7400", "http://127.0.0.1:7401", "http://127.0.0.1:7402");
    static final HttpClient client = HttpClient.newHttpClient();

    static void publish(String json) throws InterruptedException {
        var key = UUID.randomUUID().toString();
        for (int attempt = 0; attempt < 6; attempt++) {
            long retryAfter = 0;
            var request = HttpRequest.newBuilder(URI.create(nodes.get(attempt % nodes.size()) + "/main/bus/publish"))
                .timeout(Duration.ofSeconds(5)).headers("Content-Type", "application/json", "Idempotency-Key", key)
                .POST(HttpRequest.BodyPublishers.ofString(json)).build();
            try {
                var response = client.send(request, HttpResponse.BodyHandlers.ofString());
                int status = response.statusCode();
                if (status == 200) return;
                if (status < 500 && status != 408 && status != 429) throw new IllegalStateException(response.body());
                retryAfter = response.headers().firstValueAsLong("Retry-After").orElse(0);
            } catch (IOException error) {
                System.err.println(error);
            }
            Thread.sleep(retryAfter * 1000 + new Random().nextInt(250 << attempt));
        }
        throw new IllegalStateException("publish not confirmed");
    }

    public static void main(String[] arguments) throws Exception {
        publish("{\"channel\":\"news\",\"message\":{\"text\":\"hi\"}}");
    }
}
