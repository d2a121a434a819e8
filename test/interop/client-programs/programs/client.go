package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/gorilla/websocket"
)

var action, bus, channel = os.Args[1], os.Args[2], os.Args[3]

func pause() { time.Sleep(200 * time.Millisecond) }

func post(path, body string) string {
	for ; ; pause() {
		reply, err := http.Post(bus+"/"+path, "application/json", strings.NewReader(body))
		if err != nil {
			continue
		}
		text, err := io.ReadAll(reply.Body)
		reply.Body.Close()
		if err == nil && reply.StatusCode == 200 {
			return string(text)
		}
	}
}

func publish() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		post("publish", lines.Text())
		fmt.Println("ok")
	}
}

func poll() {
	for cursor := "earliest"; ; {
		text := post("poll", fmt.Sprintf(`{"channels":["%s"],"cursor":"%s","timeout":20}`, channel, cursor))
		var page struct{ Cursor string }
		json.Unmarshal([]byte(text), &page)
		cursor = page.Cursor
		fmt.Println(text)
	}
}

func events() {
	for last := ""; ; pause() {
		request, _ := http.NewRequest("GET", bus+"/events?channel="+channel+"&from=earliest", nil)
		if last != "" {
			request.Header.Set("Last-Event-ID", last)
		}
		reply, err := http.DefaultClient.Do(request)
		if err != nil {
			continue
		}
		for lines := bufio.NewScanner(reply.Body); reply.StatusCode == 200 && lines.Scan(); {
			if id := strings.TrimPrefix(lines.Text(), "id: "); id != lines.Text() {
				last = id
			} else if data := strings.TrimPrefix(lines.Text(), "data: "); data != lines.Text() {
				fmt.Println(data)
			}
		}
		reply.Body.Close()
	}
}

func socket() {
	dialer := websocket.Dialer{Subprotocols: []string{"carillon.v1"}}
	for from := "earliest"; ; pause() {
		connection, _, err := dialer.Dial(strings.Replace(bus, "http", "ws", 1)+"/socket", nil)
		if err != nil {
			continue
		}
		connection.WriteJSON(map[string]any{"type": "subscribe", "subscription": 1, "channels": []string{channel}, "from": from})
		for {
			_, text, err := connection.ReadMessage()
			if err != nil {
				break
			}
			var frame struct {
				Type    string
				Message struct {
					Id string `json:"message_id"`
				}
			}
			json.NewDecoder(bytes.NewReader(text)).Decode(&frame)
			if frame.Type == "message" {
				from = frame.Message.Id
				fmt.Println(string(text))
			}
		}
		connection.Close()
	}
}

func main() {
	map[string]func(){"publish": publish, "poll": poll, "events": events, "socket": socket}[action]()
}
