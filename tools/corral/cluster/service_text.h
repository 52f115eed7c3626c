/// How `corral service list` and `show` present services to people.
#pragma once

#include <string>

#include "fs/control/reports/services.h"
#include "fs/services/service.h"

namespace corral {

std::string describe_service_list(const reports::ServiceList& report);
/// `definition` is null if the service has none that is valid.
std::string describe_service_details(const reports::ServiceStatus& service, const Service* definition);

}  // namespace corral
