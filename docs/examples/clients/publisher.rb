# Publishes a message with an idempotency key, and retries temporary errors at the next node.
require 'json'
require 'net/http'
require 'securerandom'

NODES = %w[http://127.0.0.1:7400 http://127.0.0.1:7401 http://127.0.0.1:7402]

def publish(channel, message)
  body = { channel:, message:, key: SecureRandom.uuid }.to_json
  6.times do |attempt|
    uri = URI(NODES[attempt % NODES.size])
    begin
      response = Net::HTTP.start(uri.host, uri.port, use_ssl: uri.scheme == 'https', open_timeout: 5, read_timeout: 5) do |http|
        http.post('/main/bus/publish', body, 'Content-Type' => 'application/json')
      end
      return if response.code == '200'
      raise response.body unless response.code.match?(/^(408|429|5)/)
      sleep response['Retry-After'].to_i
    rescue SystemCallError, SocketError, IOError, Timeout::Error => error
      warn error.message
    end
    sleep rand * 0.25 * 2**attempt
  end
  raise 'publish not confirmed'
end

publish('news', { text: 'hi' })
