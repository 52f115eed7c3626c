/// Definitions as people see them in `corral service show`, `edit`, `export` and `import`: JSON objects with the name,
/// and without the orders (move, start) that are stored with a definition.
#pragma once

#include <string>
#include <vector>

#include <nlohmann/json.hpp>

#include "fs/services/service.h"

namespace corral {

nlohmann::json document_of(const Service& service);
/// The same with the default check timeout, which document_of() leaves out so that release 0.3.0 can import it.
nlohmann::json full_document_of(const Service& service);
/// The service with those fields of a document replaced. Fails with EINVAL and the reason.
Result<Service> with_fields(const Service& service, nlohmann::json fields);

/// Reads a JSON object from a file, or from standard input for "-".
Result<nlohmann::json> read_document(const std::string& path);
nlohmann::json export_of(const std::vector<Service>& services);
/// Reads an export, a single document, or a definition's file of an older release.
Result<std::vector<Service>> read_export(const std::string& path);

/// Opens the document in the user's editor, and returns the fields that were changed. If the result is invalid, the
/// error names the file that holds it.
Result<nlohmann::json> edit_document(const Service& service);

}  // namespace corral
