require 'json'
require 'net/http'

action, bus, channel = ARGV
$stdout.sync = true

again = lambda do |&ask|
  loop do
    result = begin
      ask.call
    rescue StandardError
      nil
    end
    break result if result

    sleep 0.2
  end
end

post = lambda do |path, body|
  again.call do
    reply = Net::HTTP.post(URI("#{bus}/#{path}"), body, 'Content-Type' => 'application/json')
    reply.body if reply.code == '200'
  end
end

case action
when 'publish'
  $stdin.each_line(chomp: true) do |body|
    post.call('publish', body)
    puts 'ok'
  end
when 'poll'
  cursor = 'earliest'
  loop do
    text = post.call('poll', { channels: [channel], cursor: cursor, timeout: 20 }.to_json)
    cursor = JSON.parse(text)['cursor']
    puts text
  end
else
  last = nil
  uri = URI("#{bus}/events?channel=#{channel}&from=earliest")
  again.call do
    rest = +''
    # By default it repeats a request whose answer broke off, with the old id.
    Net::HTTP.start(uri.host, uri.port, read_timeout: 60, max_retries: 0) do |http|
      http.request_get(uri, last ? { 'Last-Event-ID' => last } : {}) do |reply|
        next unless reply.code == '200'

        reply.read_body do |piece|
          rest << piece
          while (line = rest.slice!(/\A.*\n/))
            last = line[4..].chomp if line.start_with?('id: ')
            puts line[6..] if line.start_with?('data: ')
          end
        end
      end
    end
    nil
  end
end
