// Runs apps with centrifuge-go. ../../driver.ts describes the commands and the events.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/centrifugal/centrifuge-go"
)

type Command struct {
	App, Type, URL, Backend, Channel       string
	GetToken, GetState, JoinLeave, Reverse bool
	Compression                            bool
	Limit                                  int32
	Data                                   json.RawMessage
	Base64                                 []byte
	Protobuf                               bool
}

type Fields = map[string]any

type App struct {
	id, backend string
	client      *centrifuge.Client
}

func main() {
	apps := map[string]*App{}
	input := json.NewDecoder(os.Stdin)
	for {
		var command Command
		if input.Decode(&command) != nil {
			return
		}
		if apps[command.App] == nil {
			apps[command.App] = newApp(command)
		}
		// The SDK's calls block, and the other apps must not wait for them.
		go apps[command.App].run(command)
	}
}

func newApp(command Command) *App {
	app := &App{id: command.App, backend: command.Backend}
	newClient := centrifuge.NewJsonClient
	if command.Protobuf {
		newClient = centrifuge.NewProtobufClient
	}
	client := newClient(command.URL, centrifuge.Config{
		GetToken:          func(centrifuge.ConnectionTokenEvent) (string, error) { return app.fetchToken("") },
		EnableCompression: command.Compression,
		ReadTimeout:       time.Minute,
		WriteTimeout:      time.Minute,
		HandshakeTimeout:  time.Minute,
		MinReconnectDelay: 100 * time.Millisecond,
		MaxReconnectDelay: 500 * time.Millisecond,
	})
	client.OnConnecting(func(e centrifuge.ConnectingEvent) { app.emit("connecting", "", Fields{"code": e.Code}) })
	client.OnConnected(func(centrifuge.ConnectedEvent) { app.emit("connected", "", Fields{}) })
	client.OnDisconnected(func(e centrifuge.DisconnectedEvent) { app.emit("disconnected", "", Fields{"code": e.Code}) })
	client.OnError(func(e centrifuge.ErrorEvent) { app.emit("error", "", describeError(e.Error)) })
	app.client = client
	return app
}

func (app *App) run(command Command) {
	client, channel, ctx := app.client, command.Channel, context.Background()
	switch command.Type {
	case "connect":
		client.Connect()
	case "disconnect":
		client.Disconnect()
	case "subscribe":
		app.getOrCreateSubscription(command).Subscribe()
	case "unsubscribe":
		app.getOrCreateSubscription(command).Unsubscribe()
	case "publish":
		data := []byte(command.Data)
		if channel == "bytes" {
			data = command.Base64
		}
		_, err := client.Publish(ctx, channel, data)
		app.reply(channel, err, Fields{})
	case "history":
		limit, reverse := centrifuge.WithHistoryLimit(command.Limit), centrifuge.WithHistoryReverse(command.Reverse)
		result, err := client.History(ctx, channel, limit, reverse)
		publications := []json.RawMessage{}
		for _, each := range result.Publications {
			publications = append(publications, each.Data)
		}
		app.reply(channel, err, Fields{"publications": publications})
	case "presence":
		result, err := client.Presence(ctx, channel)
		clients := []Fields{}
		for _, info := range result.Clients {
			clients = append(clients, describeInfo(&info))
		}
		app.reply(channel, err, Fields{"clients": clients})
	case "presenceStats":
		result, err := client.PresenceStats(ctx, channel)
		app.reply(channel, err, Fields{"numClients": result.NumClients, "numUsers": result.NumUsers})
	}
}

func (app *App) getOrCreateSubscription(command Command) *centrifuge.Subscription {
	channel := command.Channel
	if existing, ok := app.client.GetSubscription(channel); ok {
		return existing
	}

	config := centrifuge.SubscriptionConfig{JoinLeave: command.JoinLeave}
	if command.GetToken {
		config.GetToken = func(centrifuge.SubscriptionTokenEvent) (string, error) { return app.fetchToken(channel) }
	}
	if command.GetState {
		config.GetState = func(centrifuge.SubscriptionGetStateEvent) (position centrifuge.StreamPosition, err error) {
			body, err := app.fetch("state", channel)
			if err == nil {
				err = json.Unmarshal(body, &position)
			}
			return position, err
		}
	}
	sub, _ := app.client.NewSubscription(channel, config)
	emit := func(kind string, fields Fields) { app.emit(kind, channel, fields) }
	sub.OnSubscribing(func(e centrifuge.SubscribingEvent) { emit("subscribing", Fields{"code": e.Code}) })
	sub.OnSubscribed(func(e centrifuge.SubscribedEvent) {
		emit("subscribed", Fields{"wasRecovering": e.WasRecovering, "recovered": e.Recovered})
	})
	sub.OnUnsubscribed(func(e centrifuge.UnsubscribedEvent) { emit("unsubscribed", Fields{"code": e.Code}) })
	sub.OnPublication(func(e centrifuge.PublicationEvent) {
		if command.Channel == "bytes" {
			emit("publication", Fields{"base64": e.Data})
			return
		}
		emit("publication", Fields{"data": json.RawMessage(e.Data), "offset": e.Offset, "info": describeInfo(e.Info)})
		var data struct{ IsLast bool }
		if json.Unmarshal(e.Data, &data) == nil && data.IsLast {
			sub.Unsubscribe()
		}
	})
	sub.OnJoin(func(e centrifuge.JoinEvent) { emit("join", Fields{"info": describeInfo(&e.ClientInfo)}) })
	sub.OnLeave(func(e centrifuge.LeaveEvent) { emit("leave", Fields{"info": describeInfo(&e.ClientInfo)}) })
	sub.OnError(func(e centrifuge.SubscriptionErrorEvent) { emit("error", describeError(e.Error)) })
	return sub
}

func (app *App) fetchToken(channel string) (string, error) {
	token, err := app.fetch("token", channel)
	if err == nil && len(token) == 0 {
		err = centrifuge.ErrUnauthorized
	}
	return string(token), err
}

func (app *App) fetch(path, channel string) ([]byte, error) {
	response, err := http.Get(app.backend + "/" + path + "?channel=" + url.QueryEscape(channel))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	return io.ReadAll(response.Body)
}

func (app *App) reply(channel string, err error, fields Fields) {
	if err != nil {
		fields = describeError(err)
	}
	app.emit("reply", channel, fields)
}

func (app *App) emit(kind, channel string, fields Fields) {
	fields["app"] = app.id
	fields["type"] = kind
	fields["channel"] = channel
	line, _ := json.Marshal(fields)
	fmt.Println(string(line))
}

func describeError(err error) Fields {
	var reply *centrifuge.Error
	if errors.As(err, &reply) {
		return Fields{"code": reply.Code}
	}
	return Fields{"failure": err.Error()}
}

func describeInfo(info *centrifuge.ClientInfo) Fields {
	if info == nil {
		return nil
	}
	connInfo, chanInfo := json.RawMessage(info.ConnInfo), json.RawMessage(info.ChanInfo)
	return Fields{"user": info.User, "client": info.Client, "connInfo": connInfo, "chanInfo": chanInfo}
}
