# cpack runs this before packing. It sets all timestamps to the source time, so that packages are reproducible.
execute_process(COMMAND find ${CPACK_TEMPORARY_DIRECTORY} -exec touch --no-dereference --date=@${CPACK_SOURCE_TIME} {} +
  COMMAND_ERROR_IS_FATAL ANY)
