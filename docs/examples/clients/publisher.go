// Publishes a message with an idempotency key, and retries temporary errors at the next node.
package main

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"strconv"
	"time"
)

var nodes = []string{"http://127.0.0.1:7400", "http://127.0.0.1:7401", "http://127.0.0.1:7402"}
var client = http.Client{Timeout: 5 * time.Second}

func publish(channel string, message any) error {
	key := make([]byte, 16)
	rand.Read(key)
	body, err := json.Marshal(map[string]any{"channel": channel, "message": message, "key": key})
	if err != nil {
		return err
	}
	for attempt := range 6 {
		retryAfter := 0
		response, err := client.Post(nodes[attempt%len(nodes)]+"/main/bus/publish", "application/json", bytes.NewReader(body))
		if err == nil {
			text, _ := io.ReadAll(response.Body)
			response.Body.Close()
			if status := response.StatusCode; status == 200 {
				return nil
			} else if status < 500 && status != 408 && status != 429 {
				return fmt.Errorf("publish refused: %s", text)
			}
			retryAfter, _ = strconv.Atoi(response.Header.Get("Retry-After"))
		}
		jitter := time.Duration(key[attempt]) * time.Millisecond << attempt
		time.Sleep(time.Duration(retryAfter)*time.Second + jitter)
	}
	return fmt.Errorf("publish not confirmed")
}

func main() {
	if err := publish("news", map[string]string{"text": "hi"}); err != nil {
		log.Fatal(err)
	}
}
