# Web sockets: what a user says at one server reaches the users of another.

require 'action_cable'
require 'action_dispatch'
require 'active_support/all'
require 'socket'
require 'websocket/driver'

# Passes each line on to all users.
class ChatChannel < ActionCable::Channel::Base
  #: () -> void
  def subscribed = stream_from('lobby')

  #: (Hash[String, String]) -> void
  def say(data) = connection.server.broadcast('lobby', data['line'])
end

# A browser with a web socket to an Action Cable server of its own.
class Browser
  CHAT = JSON.generate({ channel: 'ChatChannel' })

  #: (Server) -> void
  def initialize(server)
    @socket, far_end = UNIXSocket.pair
    @packets = []
    @driver = WebSocket::Driver.client(self, protocols: ['actioncable-v1-json'])
    @driver.on(:message) { |event| @packets << JSON.parse(event.data) }
    @driver.start
    serve(server, far_end)
    receive('type', 'welcome')
    @driver.text(JSON.generate({ command: 'subscribe', identifier: CHAT }))
    receive('type', 'confirm_subscription')
  end

  #: (String) -> void
  def say(line)
    @driver.text(JSON.generate({ command: 'message', identifier: CHAT, data: JSON.generate({ action: 'say', line: }) }))
  end

  #: () -> String
  def hear = receive('identifier', CHAT)['message']

  # The driver calls this method and the next.
  #: () -> String
  def url = 'ws://localhost/cable'

  #: (String) -> void
  def write(bytes) = @socket.write(bytes)

  private

  # Does the part of the web server: it reads the request, and hands the socket over.
  #: (Server, UNIXSocket) -> void
  def serve(server, socket)
    config = ActionCable::Server::Configuration.new
    config.cable = { adapter: 'redis', url: server.url, channel_prefix: server.prefix }.with_indifferent_access
    config.logger = Logger.new(nil)
    config.disable_request_forgery_protection = true
    headers = socket.gets("\r\n\r\n").scan(/^([\w-]+): (.*)\r/).to_h.transform_keys { "HTTP_#{_1.upcase.tr('-', '_')}" }
    env = Rack::MockRequest.env_for('/cable', **headers, 'rack.hijack' => -> { socket }, 'rack.hijack_io' => socket)
    ActionCable::Server::Base.new(config:).call(env)
  end

  # Returns the next packet with this value in a field.
  #: (String, String) -> Hash[String, untyped]
  def receive(field, value)
    loop do
      @driver.parse(@socket.readpartial(4096)) while @packets.empty?
      packet = @packets.shift
      return packet if packet[field] == value
    end
  end
end

feature 'Action Cable' do |server|
  ann, bob = Array.new(2) { Browser.new(server) }
  [[ann, 'hello'], [bob, 'welcome']].each do |author, line|
    author.say(line)
    same [ann.hear, bob.hear], [line, line]
  end
end
