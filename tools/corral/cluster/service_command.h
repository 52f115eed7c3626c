/// corral service: manages failover services.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include <CLI/CLI.hpp>

#include "tools/corral/cluster/service_client.h"
#include "tools/corral/cluster/service_logs.h"

namespace corral {

/// Registers the subcommand. When it runs, it sets `status` to 0 for success, 1 if the change is recorded but not
/// applied yet, or 8 for failure.
class ServiceCommand {
 public:
  ServiceCommand(CLI::App& app, int& status);
  ServiceCommand(const ServiceCommand&) = delete;
  ServiceCommand& operator=(const ServiceCommand&) = delete;

 private:
  using Run = Result<> (ServiceCommand::*)(const ServiceClient&) const;
  CLI::App* add_part(CLI::App& command, const char* name, const char* help, Run run, int& status);
  void add_options_of_service(CLI::App& command);
  /// The fields that the options of add or edit name.
  Result<nlohmann::json> given_fields() const;

  Result<> add(const ServiceClient& client) const;
  Result<> edit(const ServiceClient& client) const;
  Result<> list(const ServiceClient& client) const;
  Result<> show(const ServiceClient& client) const;
  Result<> logs(const ServiceClient& client) const;
  Result<> start(const ServiceClient& client) const;
  Result<> stop(const ServiceClient& client) const;
  Result<> move(const ServiceClient& client) const;
  Result<> remove(const ServiceClient& client) const;
  Result<> export_services(const ServiceClient& client) const;
  Result<> import_services(const ServiceClient& client) const;

  Result<nlohmann::json> fields_to_edit(const ServiceClient& client) const;
  /// Returns the service's part of the report.
  Result<reports::ServiceState> wait_until_runs(const ServiceClient& client) const;
  Result<> print_location(const ServiceClient& client) const;

  CLI::App* part_ = nullptr;  ///< the subcommand that runs
  std::string mount_point_;
  std::string node_;
  Service service_;
  std::uint32_t check_interval_ = 5;
  std::uint32_t check_timeout_ = kDefaultCheckTimeout.count();
  std::uint32_t start_limit_ = 60;
  std::uint32_t stop_limit_ = 10;
  double timeout_seconds_ = 60;
  std::string file_;
  std::vector<std::string> arguments_;  ///< of export and import
  LogsWanted logs_;
  bool replace_ = false;
  bool stopped_ = false;
  bool json_ = false;
};

}  // namespace corral
