# Queues: a worker carries out jobs at once, later, and again after a failure.

require 'sidekiq'
require 'sidekiq/api'
require 'sidekiq/cli'
require 'sidekiq/launcher'

# Adds two numbers. It fails at the first attempt to add zero.
class SumJob
  include Sidekiq::Worker
  SUMS = Thread::Queue.new #: Thread::Queue
  FAILURES = ['the first attempt fails'] #: Array[String]

  #: (Integer, Integer) -> void
  def perform(one, other)
    raise FAILURES.pop if other.zero? && FAILURES.any?

    SUMS << (one + other)
  end
end

feature 'Sidekiq' do |server|
  Sidekiq.logger = Logger.new(nil)
  options = Sidekiq.options.merge!(concurrency: 2, poll_interval_average: 0.1, tag: server.prefix)
  options[:queues] = ["#{server.prefix}-urgent", server.prefix]
  Sidekiq.redis = { url: server.url }
  jobs = SumJob.set(queue: server.prefix)
  jobs.perform_async(2, 3)
  same Sidekiq::Queue.new(server.prefix).map(&:args), [[2, 3]]
  Sidekiq::Launcher.new(options).run
  same SumJob::SUMS.pop, 5

  failing = jobs.perform_async(7, 0)
  wait_until('the job waits for its retry') { Sidekiq::RetrySet.new.find_job(failing) }
  Sidekiq::RetrySet.new.find_job(failing).retry
  same SumJob::SUMS.pop, 7

  jobs.perform_in(0.2, 4, 5)
  same SumJob::SUMS.pop, 9
  wait_until('the process is listed') { Sidekiq::ProcessSet.new.any? { |process| process['tag'] == server.prefix } }
end
