# What every feature needs: its registration, the server that it uses, and how to wait for a condition.
#
# A feature is a block that uses a library as an application would, and raises an error if a value is wrong. `main.rb`
# runs all of them at the same time, so each uses keys of its own.

FEATURES = {} #: Hash[String, ^(Server) -> void]
# How long a condition may take to become true. It only ends features that hang.
DEADLINE_SECONDS = 20

# The server under test, as one feature sees it.
class Server
  # The prefix of the feature's keys. It differs from run to run.
  attr_reader :prefix #: String

  #: (String) -> void
  def initialize(feature)
    @prefix = "#{ENV.fetch('WAY')}-#{Process.pid}-#{feature.tr(' ', '-')}"
  end

  #: () -> String
  def url = "redis://#{ENV.fetch('ADDRESS')}/0"
end

# Registers a block as a feature. `name` is its name in the table of `libraries.rs`.
#: (String) { (Server) -> void } -> void
def feature(name, &run)
  FEATURES[name] = run
end

# Checks a value.
#: (Object, Object) -> void
def same(actual, expected)
  raise "#{actual.inspect} is not #{expected.inspect}" unless actual == expected
end

# Waits until a condition is true.
#: (String) { () -> boolish } -> void
def wait_until(what)
  deadline = Process.clock_gettime(Process::CLOCK_MONOTONIC) + DEADLINE_SECONDS
  until yield
    raise "gave up waiting until #{what}" if Process.clock_gettime(Process::CLOCK_MONOTONIC) > deadline

    sleep 0.02
  end
end
