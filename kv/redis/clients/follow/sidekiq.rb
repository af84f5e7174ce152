# Under Sidekiq, the jobs note their numbers in the file DONE. By itself, this adds jobs, some of them
# for later, and notes in ACCEPTED those that the store has acknowledged.
require "sidekiq"

def note(file, number) = File.write(ENV.fetch(file), "#{number}\n", mode: "a")

class Numbered
  include Sidekiq::Worker
  def perform(number) = note("DONE", number)
end

if $PROGRAM_NAME == __FILE__
  (1..).each do |number|
    (number % 10).zero? ? Numbered.perform_in(3, number) : Numbered.perform_async(number)
    note("ACCEPTED", number)
  rescue StandardError => e
    warn e.message
  ensure
    sleep 0.003
  end
end
