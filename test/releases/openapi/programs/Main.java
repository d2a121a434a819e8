// Uses the client of OpenAPI Generator. The arguments are a node's URL and a token.
import java.util.List;
import java.util.Map;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.DefaultApi;
import org.openapitools.client.model.Error;
import org.openapitools.client.model.OutgoingMessage;
import org.openapitools.client.model.Poll;
import org.openapitools.client.model.Publish;
import org.openapitools.client.model.Published;

public class Main {
  static DefaultApi bus;

  static Published publish(Publish body) throws ApiException {
    return bus.publish("main", body, null, null, null);
  }

  public static void main(String[] args) throws Exception {
    var client = new ApiClient().setBasePath(args[0]).setReadTimeout(0);
    client.setBearerToken(args[1]);
    bus = new DefaultApi(client);

    var first = publish(new Publish().channel("a").message(Map.of("text", "one")));
    publish(new Publish().addMessagesItem(new OutgoingMessage().channel("a").message(Map.of("text", "two"))));
    publish(new Publish().channel("a").message(Map.of()).ephemeral(true));

    for (var cursor : List.of("earliest", first.getMessageId())) {
      var page = bus.poll("main", new Poll().addChannelsItem("a").cursor(cursor), null);
      var texts = page.getMessages().stream().map(each -> (String) each.getMessage().getAdditionalProperty("text"));
      System.out.println(String.join(" ", texts.toList()));
    }

    try {
      publish(new Publish().channel("forbidden").message(Map.of()));
    } catch (ApiException error) {
      System.out.println(Error.fromJson(error.getResponseBody()).getError().getCode());
    }
  }
}
