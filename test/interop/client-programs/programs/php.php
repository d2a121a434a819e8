<?php
[, $action, $bus, $channel] = $argv;
$lastId = '';

function post(string $path, string $body): string
{
    global $bus;
    $options = ['method' => 'POST', 'header' => 'Content-Type: application/json', 'content' => $body, 'timeout' => 60];
    for (;;) {
        $text = @file_get_contents("$bus/$path", false, stream_context_create(['http' => $options]));
        if ($text !== false) return $text;
        usleep(200_000);
    }
}

function readEvents(): void
{
    global $bus, $channel, $lastId;
    $header = $lastId === '' ? [] : ["Last-Event-ID: $lastId"];
    $context = stream_context_create(['http' => ['header' => $header, 'timeout' => 60]]);
    $stream = @fopen("$bus/events?channel=$channel&from=earliest", 'r', false, $context);
    if ($stream) stream_set_chunk_size($stream, 1);
    while ($stream && ($line = fgets($stream)) !== false) {
        if (str_starts_with($line, 'id: ')) $lastId = trim(substr($line, 4));
        elseif (str_starts_with($line, 'data: ')) echo substr($line, 6);
    }
}

if ($action === 'publish') {
    while (($body = fgets(STDIN)) !== false) {
        post('publish', trim($body));
        echo "ok\n";
    }
} elseif ($action === 'poll') {
    for ($cursor = 'earliest'; ; ) {
        $text = post('poll', json_encode(['channels' => [$channel], 'cursor' => $cursor, 'timeout' => 20]));
        $cursor = json_decode($text)->cursor;
        echo "$text\n";
    }
} else {
    for (;;) {
        readEvents();
        usleep(200_000);
    }
}
