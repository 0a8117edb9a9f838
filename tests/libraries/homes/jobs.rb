# As `jobs.py`, with Sidekiq.

require 'sidekiq'
require 'sidekiq/cli'
require 'sidekiq/launcher'

ADDRESS = ARGV[0] #: String
PROGRAM = Integer(ARGV[1]) #: Integer
COUNT = Integer(ARGV[2]) #: Integer

# Prints its number.
class CountJob
  include Sidekiq::Worker

  #: (Integer) -> void
  def perform(number)
    $stdout.syswrite("#{PROGRAM} #{number}\n")
  end
end

Sidekiq.logger = Logger.new($stderr, level: :warn)
options = Sidekiq.options.merge!(concurrency: 10, queues: ['default'])
Sidekiq.redis = { url: "redis://#{ADDRESS}/3" }
Sidekiq::Launcher.new(options).run
(PROGRAM * COUNT...(PROGRAM + 1) * COUNT).each_slice(COUNT / 4) do |numbers|
  Thread.new { numbers.each { |number| CountJob.perform_async(number) } }
end
$stdin.read
exit!
