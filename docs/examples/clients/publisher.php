<?php
// Publishes a message with an idempotency key, and retries temporary errors at the next node.
const NODES = ['http://127.0.0.1:7400', 'http://127.0.0.1:7401', 'http://127.0.0.1:7402'];

function publish(string $channel, array $message): void {
    $body = json_encode(['channel' => $channel, 'message' => (object) $message, 'key' => bin2hex(random_bytes(16))]);
    for ($attempt = 0; $attempt < 6; $attempt++) {
        $curl = curl_init(NODES[$attempt % count(NODES)] . '/main/bus/publish');
        curl_setopt_array($curl, [CURLOPT_POSTFIELDS => $body, CURLOPT_HTTPHEADER => ['Content-Type: application/json'],
            CURLOPT_TIMEOUT => 5, CURLOPT_RETURNTRANSFER => true]);
        $response = curl_exec($curl);
        $status = curl_getinfo($curl, CURLINFO_RESPONSE_CODE);
        if ($status === 200) return;
        if ($status >= 300 && $status < 500 && !in_array($status, [408, 429])) throw new RuntimeException($response);
        usleep(curl_getinfo($curl, CURLINFO_RETRY_AFTER) * 1_000_000 + random_int(0, 250_000 << $attempt));
    }
    throw new RuntimeException('publish not confirmed');
}

publish('news', ['text' => 'hi']);
