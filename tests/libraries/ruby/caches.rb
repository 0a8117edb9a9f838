# Caches: a value is stored, read back and incremented, and it expires.

require 'active_support'
require 'active_support/core_ext/numeric/time'
require 'active_support/cache/redis_cache_store'

feature 'Rails cache' do |server|
  # By default the store turns errors into misses.
  options = { namespace: server.prefix, error_handler: ->(exception:, **) { raise exception } }
  cache = ActiveSupport::Cache::RedisCacheStore.new(redis: Redis.new(url: server.url), **options)
  same [cache.fetch('ann') { 1 }, cache.fetch('ann') { 2 }], [1, 1]
  cache.write_multi({ 'bob' => 2, 'eve' => 3 })
  same cache.read_multi('ann', 'bob', 'none'), { 'ann' => 1, 'bob' => 2 }
  same [cache.increment('visits'), cache.increment('visits', 2)], [1, 3]
  cache.write('short', 'lived', expires_in: 1)
  wait_until('a value expires') { !cache.exist?('short') }
  cache.delete_matched('b*')
  same [cache.read('bob'), cache.read('eve')], [nil, 3]
end
