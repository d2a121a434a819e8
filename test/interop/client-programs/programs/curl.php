<?php
[, $action, $bus, $channel] = $argv;

function post(string $path, string $body): string
{
    global $bus;
    $curl = curl_init("$bus/$path");
    curl_setopt_array($curl, [
        CURLOPT_POSTFIELDS => $body,
        CURLOPT_HTTPHEADER => ['Content-Type: application/json'],
        CURLOPT_RETURNTRANSFER => true,
    ]);
    for (;;) {
        $text = curl_exec($curl);
        if (curl_getinfo($curl, CURLINFO_HTTP_CODE) === 200) return $text;
        usleep(200_000);
    }
}

if ($action === 'publish') {
    while (($body = fgets(STDIN)) !== false) {
        post('publish', trim($body));
        echo "ok\n";
    }
} else {
    for ($cursor = 'earliest'; ; ) {
        $text = post('poll', json_encode(['channels' => [$channel], 'cursor' => $cursor, 'timeout' => 20]));
        $cursor = json_decode($text)->cursor;
        echo "$text\n";
    }
}
