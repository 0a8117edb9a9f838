# Runs features of Ruby libraries against the server at ADDRESS, and prints a line of JSON for each.
#
# A line has the name of the feature and its error, which is null if the feature works. Arguments name the features to
# run; without any, all run. WAY says how to connect: `node` or `proxy`.

require 'json'
require 'timeout'
%w[features caches queues sockets].each { |part| require_relative part }

# How long a feature may take.
LIMIT_SECONDS = 45

# Runs a feature, and returns its error with the line of the feature.
#: (String) -> String?
def run(name)
  Timeout.timeout(LIMIT_SECONDS) { FEATURES.fetch(name).call(Server.new(name)) }
  nil
rescue StandardError => e
  place = e.backtrace.find { |frame| frame.start_with?(__dir__) && !frame.include?('features.rb') }
  "#{File.basename(place.to_s)}: #{e.class}: #{e.message}"
end

names = ARGV.empty? ? FEATURES.keys : ARGV
names.map { |name| Thread.new { [name, run(name)] } }.each { |thread| puts JSON.generate(thread.value) }
$stdout.flush
# Some libraries leave threads behind that never end.
exit!(0)
