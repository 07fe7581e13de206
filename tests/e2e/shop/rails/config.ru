require "net/http"
require "rails"
require "action_controller/railtie"

class Shop < Rails::Application
  config.load_defaults 7.2
  config.eager_load = true
  config.secret_key_base = "made-up"
  config.logger = ActiveSupport::Logger.new($stdout)
  config.log_level = :warn

  # As Rails' template for production suggests, only the probe's path is exempt. So the probe has no header to copy.
  config.force_ssl = true
  config.ssl_options = { redirect: { exclude: ->(request) { request.path == "/healthz" } } }

  routes.append do
    get "healthz" => "rails/health#show"
    get "checkout" => "checkouts#show"
  end
end

class CheckoutsController < ActionController::Base
  def show
    url = URI("http://#{ENV["PROVIDER_HOST"]}:#{ENV["PROVIDER_PORT"]}/#{ENV["NAMESPACE"]}/#{ENV["WORKLOAD"]}")
    payment = Net::HTTP.get_response(url, "X-Key" => ENV.fetch("API_KEY"))
    head payment.is_a?(Net::HTTPOK) ? :ok : :internal_server_error
  rescue SystemCallError, IOError
    head :service_unavailable
  end
end

run Shop.initialize!
