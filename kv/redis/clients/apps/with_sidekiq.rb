# Sidekiq, which reads REDIS_URL by itself.
require "sidekiq"

class Record
  include Sidekiq::Worker

  def perform(line) = File.write("done", line, mode: "a")
end

return if Sidekiq.server?

exec("sidekiq", "--require", __FILE__) if ARGV == ["work"]
$stdin.each_line { |line| Record.perform_async(line) }
