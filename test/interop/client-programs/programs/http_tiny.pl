use strict;
use warnings;
use HTTP::Tiny;
use JSON::PP;

my ($action, $bus, $channel) = @ARGV;
my $http = HTTP::Tiny->new(timeout => 60);
my $type = { 'Content-Type' => 'application/json' };
$| = 1;

sub post {
    my ($path, $body) = @_;
    while (1) {
        my $reply = $http->post("$bus/$path", { content => $body, headers => $type });
        return $reply->{content} if $reply->{status} == 200;
        select undef, undef, undef, 0.2;
    }
}

if ($action eq 'publish') {
    while (my $body = <STDIN>) {
        chomp $body;
        post('publish', $body);
        print "ok\n";
    }
} elsif ($action eq 'poll') {
    my $cursor = 'earliest';
    while (1) {
        my $text = post('poll', encode_json({ channels => [$channel], cursor => $cursor, timeout => 20 }));
        $cursor = decode_json($text)->{cursor};
        print "$text\n";
    }
} else {
    my $last = '';
    while (1) {
        my ($rest, $begun) = ('', 0);
        $http->get("$bus/events?channel=$channel&from=earliest", {
            headers => $last ? { 'Last-Event-ID' => $last } : {},
            data_callback => sub {
                my ($data, $reply) = @_;
                return if $reply->{status} != 200;
                $rest .= $data;
                while ($rest =~ s/^(.*)\n//) {
                    my $line = $1;
                    # After a broken stream HTTP::Tiny repeats the request by itself, with the old id.
                    die "repeated\n" if $line eq 'event: position' && $begun++;
                    if ($line =~ /^id: (.*)/) { $last = $1 }
                    elsif ($line =~ /^data: (.*)/) { print "$1\n" }
                }
            },
        });
        select undef, undef, undef, 0.2;
    }
}
