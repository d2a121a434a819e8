// Uses the client of OpenAPI Generator. The arguments are a node's URL and a token.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"

	"generated/api"
)

func must[T any](value T, _ any, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	config := api.NewConfiguration()
	config.Servers = api.ServerConfigurations{{URL: os.Args[1]}}
	bus := api.NewAPIClient(config).DefaultAPI
	ctx := context.WithValue(context.Background(), api.ContextAccessToken, os.Args[2])
	publish := bus.Publish(ctx, "main")

	first := must(publish.Publish(api.Publish{Channel: new("a"), Message: map[string]any{"text": "one"}}).Execute())
	second := api.OutgoingMessage{Channel: new("a"), Message: map[string]any{"text": "two"}}
	must(publish.Publish(api.Publish{Messages: []api.OutgoingMessage{second}}).Execute())
	must(publish.Publish(api.Publish{Channel: new("a"), Message: map[string]any{}, Ephemeral: new(true)}).Execute())

	for _, cursor := range []string{"earliest", first.GetMessageId()} {
		poll := api.NewPoll()
		poll.SetChannels([]string{"a"})
		poll.SetCursor(cursor)
		var texts []string
		for _, each := range must(bus.Poll(ctx, "main").Poll(*poll).Execute()).Messages {
			texts = append(texts, each.Message.AdditionalProperties["text"].(string))
		}
		fmt.Println(strings.Join(texts, " "))
	}

	_, _, err := publish.Publish(api.Publish{Channel: new("forbidden"), Message: map[string]any{}}).Execute()
	fmt.Println(err.(*api.GenericOpenAPIError).Model().(api.Error).Error.Code)
}
