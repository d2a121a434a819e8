// Uses the client of oapi-codegen. The arguments are a node's URL and a token.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"

	"generated/api"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func authorize(_ context.Context, request *http.Request) error {
	request.Header.Set("Authorization", "Bearer "+os.Args[2])
	return nil
}

func main() {
	ctx := context.Background()
	bus := must(api.NewClientWithResponses(os.Args[1], api.WithRequestEditorFn(authorize)))
	publish := func(body api.Publish) *api.PublishResponse {
		return must(bus.PublishWithResponse(ctx, "main", nil, body))
	}

	first := publish(api.Publish{Channel: new("a"), Message: &api.Payload{"text": "one"}}).JSON200
	publish(api.Publish{Messages: &[]api.OutgoingMessage{{Channel: new("a"), Message: &api.Payload{"text": "two"}}}})
	_ = publish(api.Publish{Channel: new("a"), Message: &api.Payload{}, Ephemeral: new(true)}).JSON200.Replicas

	for _, cursor := range []string{"earliest", *first.MessageId} {
		page := must(bus.PollWithResponse(ctx, "main", nil, api.Poll{Channels: &api.Channels{"a"}, Cursor: &cursor})).JSON200
		var texts []string
		for _, each := range *page.Messages {
			texts = append(texts, each.Message.AdditionalProperties["text"].(string))
		}
		fmt.Println(strings.Join(texts, " "))
	}

	fmt.Println(publish(api.Publish{Channel: new("forbidden"), Message: &api.Payload{}}).JSON4XX.Error.Code)
}
