/// corral service add|list|start|stop|move|remove: manages failover services.
#pragma once

#include <functional>
#include <string>

#include <CLI/CLI.hpp>

#include "services/service.h"
#include "tools/corral/mounts.h"

namespace corral {

/// Registers the subcommand. When it runs, it sets `status` to 0 for success, 1 if the change is recorded but not
/// applied yet, or 8 for failure.
class ServiceCommand {
 public:
  ServiceCommand(CLI::App& app, int& status);
  ServiceCommand(const ServiceCommand&) = delete;
  ServiceCommand& operator=(const ServiceCommand&) = delete;

 private:
  void add_options_of_service(CLI::App& command);
  int add();
  int list();
  int start();
  int stop();
  int move();
  int remove();

  Result<CorralMount> mount() const;
  Result<nlohmann::json> ask() const;
  Result<> change(const std::function<void(Service&)>& change) const;
  Result<std::string> wait_until_runs(const std::string& not_on) const;
  int print_location(const std::string& not_on) const;
  Result<> wait_until_stopped() const;
  Result<> forget() const;
  Result<> remove_and_stop() const;

  std::string mount_point_;
  std::string node_;
  Service service_;
  std::uint32_t check_interval_ = 5;
  std::uint32_t start_limit_ = 60;
  std::uint32_t stop_limit_ = 10;
  double timeout_seconds_ = 60;
  bool json_ = false;
};

}  // namespace corral
