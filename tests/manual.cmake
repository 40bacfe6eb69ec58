# The tests of the manual, its examples and recipes, and the layout of the sources.

stage_test(manual NAME Layers
  COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/packaging/layers_test.sh ${PROJECT_SOURCE_DIR})

# A test that bypassed stage_test() would run in no stage.
stage_test(manual NAME Stages COMMAND sh -c
  "! grep -rnE --include=CMakeLists.txt --include=*.cmake --exclude=stages.cmake '^ *(add_test|gtest_discover_tests)' \"$0\""
  ${CMAKE_CURRENT_SOURCE_DIR})

# These tests include the sources of the manual's recipes, whose main() becomes an ordinary function
# without a return statement and is never called.
function(recipe_test name package)
  add_executable(${name}_test recipes/${name}_test.cpp)
  target_include_directories(${name}_test PRIVATE ${PROJECT_SOURCE_DIR}/examples)
  target_link_libraries(${name}_test PRIVATE memcachedlock_testing memcachedlock_warnings ${package})
  stage_test(manual NAME Recipes.${name} COMMAND ${name}_test
    PROPERTIES TIMEOUT 300)
endfunction()
if(NOT CMAKE_CXX_FLAGS MATCHES "sanitize")
  recipe_test(cache_and_jobs memcachedlock::libmemcached)
  if(Boost_FOUND)
    recipe_test(service Boost::headers)
  endif()
  if(PQXX_FOUND AND INITDB)
    recipe_test(billing PkgConfig::PQXX)
    recipe_test(version_column PkgConfig::PQXX)
  endif()
endif()

if(TARGET postgres_test AND NOT CMAKE_CXX_FLAGS MATCHES "sanitize")
  add_executable(handler_test stores/handler_test.cpp)
  target_include_directories(handler_test PRIVATE ${PROJECT_SOURCE_DIR}/examples)
  target_link_libraries(handler_test
    PRIVATE memcachedlock_testing memcachedlock_warnings PkgConfig::PQXX)
  stage_test(manual NAME Handler COMMAND handler_test
    PROPERTIES TIMEOUT 300)
endif()

if(TARGET memcachedlock_cli)
  stage_test(manual NAME ManPage COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/cli/man_page_test.sh
    ${PROJECT_SOURCE_DIR}/src/cli/memcachedlock.1 $<TARGET_FILE:memcachedlock_cli>
    PROPERTIES SKIP_RETURN_CODE 77)
endif()
find_program(PROMTOOL promtool)
if(PROMTOOL)
  stage_test(manual NAME AlertRules COMMAND ${PROMTOOL} test rules ${CMAKE_CURRENT_SOURCE_DIR}/integrations/alerts_test.yml)
else()
  memcachedlock_left_out(promtool "the test of the alert rules is")
endif()

# The sanitizers say nothing new of these.
if(NOT CMAKE_CXX_FLAGS MATCHES "sanitize")
  stage_test(manual NAME Guide COMMAND ${packaging}/guide_test.sh ${PROJECT_SOURCE_DIR})
  if(TARGET memcachedlock_cli)
    foreach(page IN ITEMS command-line high-availability)
      stage_test(manual NAME Guide.${page} COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/support/with_three_servers.sh
        ${packaging}/transcript_test.sh ${examples}/guide/${page}.md $<TARGET_FILE:memcachedlock_cli>)
    endforeach()
    # Debian's python3-yaml is visible only to the system's interpreter.
    stage_test(manual NAME Guide.kubernetes COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/support/need_program.sh /usr/bin/python3
      ${with_memcached} ${packaging}/kubernetes_test.py ${examples}/kubernetes $<TARGET_FILE:memcachedlock_cli>)
    stage_test(manual NAME Guide.rollout COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/support/need_program.sh jq
      ${CMAKE_CURRENT_SOURCE_DIR}/support/with_three_servers.sh ${packaging}/rollout_test.sh
      ${examples}/await_quorum.sh $<TARGET_FILE:memcachedlock_cli>
      PROPERTIES SKIP_RETURN_CODE 77 TIMEOUT 300 COST 100)
    set_tests_properties(Guide.kubernetes PROPERTIES SKIP_RETURN_CODE 77)
    stage_test(manual NAME Guide.crontab COMMAND ${with_memcached} ${packaging}/crontab_test.sh
      ${examples}/crontab $<TARGET_FILE:memcachedlock_cli>)
    find_package(Python3 COMPONENTS Interpreter)
    if(Python3_FOUND)
      stage_test(manual NAME Guide.python
        COMMAND ${packaging}/output_test.sh ${examples}/lock.py ${CMAKE_COMMAND} -E env
          "PATH=$<TARGET_FILE_DIR:memcachedlock_cli>:$ENV{PATH}"
          ${Python3_EXECUTABLE} ${examples}/lock.py)
      stage_test(release NAME PythonLock COMMAND ${with_memcached} ${Python3_EXECUTABLE}
        ${CMAKE_CURRENT_SOURCE_DIR}/cli/python_lock_test.py $<TARGET_FILE:memcachedlock_cli>)
    else()
      memcachedlock_left_out(Python "the test of the lock for Python is")
    endif()
  endif()
  find_program(CODESPELL codespell)
  if(CODESPELL)
    stage_test(manual NAME Prose
      COMMAND ${packaging}/prose_test.sh ${PROJECT_SOURCE_DIR})
  else()
    memcachedlock_left_out(codespell "the test of the prose is")
  endif()
  stage_test(manual NAME Errors
    COMMAND ${packaging}/errors_test.sh ${PROJECT_SOURCE_DIR})
  # No public name without words, no broken link.
  if(TARGET docs)
    stage_test(manual NAME Docs COMMAND ${CMAKE_COMMAND} --build ${PROJECT_BINARY_DIR} --target docs)
  else()
    memcachedlock_left_out(Doxygen "the reference, and its test, are")
  endif()
endif()

set(no_server MEMCACHEDLOCK_SERVERS=/nonexistent/socket)

# integration_test(NAME PACKAGE TARGET...): the program must print what its comment "Prints:" says.
function(integration_test name package)
  foreach(target IN LISTS ARGN)
    if(NOT TARGET ${target})
      memcachedlock_left_out(${package} "the test ${name} is")
      return()
    endif()
  endforeach()
  add_executable(${name}_test integrations/${name}.cpp)
  target_link_libraries(${name}_test PRIVATE memcachedlock::memcachedlock memcachedlock_warnings ${ARGN})
  target_compile_options(${name}_test PRIVATE -O0)
  stage_test(manual NAME Integration.${name} COMMAND ${packaging}/output_test.sh
    ${CMAKE_CURRENT_SOURCE_DIR}/integrations/${name}.cpp $<TARGET_FILE:${name}_test>)
endfunction()
if(NOT CMAKE_CXX_FLAGS MATCHES "sanitize")
  pkg_check_modules(ROCKSDB QUIET IMPORTED_TARGET rocksdb)
  find_package(Boost 1.81 QUIET CONFIG OPTIONAL_COMPONENTS fiber)
  find_package(TBB QUIET CONFIG)
  integration_test(fibers "Boost.Fiber 1.81 or TBB" Boost::fiber TBB::tbb)
  integration_test(rocksdb RocksDB PkgConfig::ROCKSDB)
  if(TARGET rocksdb_test)
    stage_test(manual NAME Integration.rocksdb_without_memcached COMMAND ${packaging}/output_test.sh
      ${CMAKE_CURRENT_SOURCE_DIR}/integrations/rocksdb.cpp env ${no_server} $<TARGET_FILE:rocksdb_test>)
  endif()
endif()

if(MEMCACHEDLOCK_BUILD_EXAMPLES)
  get_directory_property(all_examples DIRECTORY ${examples} BUILDSYSTEM_TARGETS)
  add_dependencies(manual_tests ${all_examples})
  foreach(file IN ITEMS callbacks event_loop expected first_lock guard handler/handler long_work majority member
      monitoring/metrics monitoring/warnings outer_transaction postgres readers replace_add_lock run_once service stampede
      transfer two_processes version_column with_rlock with_zlock write_function)
    get_filename_component(name ${file} NAME)
    if(TARGET example_${name})
      stage_test(manual NAME Guide.${name}
        COMMAND ${packaging}/output_test.sh ${examples}/${file}.cpp $<TARGET_FILE:example_${name}>)
    endif()
  endforeach()
  # The examples with a ZLock print the same while memcached is away.
  foreach(file IN ITEMS handler/handler outer_transaction version_column with_zlock expected)
    get_filename_component(name ${file} NAME)
    if(TARGET example_${name})
      stage_test(manual NAME Guide.${name}_without_memcached COMMAND ${packaging}/output_test.sh
        ${examples}/${file}.cpp env ${no_server} $<TARGET_FILE:example_${name}>)
    endif()
  endforeach()
  if(TARGET example_postgres)
    set_tests_properties(Guide.postgres
      Guide.handler Guide.handler_without_memcached
      Guide.version_column Guide.version_column_without_memcached
      PROPERTIES RESOURCE_LOCK pg_virtualenv SKIP_RETURN_CODE 77)
  endif()
  if(TARGET memcachedlock_cli)
    stage_test(manual NAME Guide.worker COMMAND ${with_memcached} ${packaging}/leader_test.sh
      $<TARGET_FILE:example_worker> $<TARGET_FILE:memcachedlock_cli>)
  endif()
  foreach(example IN ITEMS "catalog:100 objects" "quickstart:with_zlock +160 +0 +0 ")
    string(REGEX MATCH "^([^:]*):(.*)$" ignored ${example})
    if(TARGET example_${CMAKE_MATCH_1})
      stage_test(manual NAME Example.${CMAKE_MATCH_1}
        COMMAND ${packaging}/example_test.sh
          $<TARGET_FILE:example_${CMAKE_MATCH_1}> ${CMAKE_MATCH_2})
    endif()
  endforeach()
  stage_test(manual NAME Example.run_once_skips_the_second_run
    COMMAND ${with_memcached} sh -c "\"$0\" && \"$0\" | grep skipped" $<TARGET_FILE:example_run_once>)
  stage_test(manual NAME Example.testing COMMAND example_testing)
  stage_test(manual NAME Example.without_memcached COMMAND example_first_lock
    PROPERTIES
    ENVIRONMENT ${no_server}
    PASS_REGULAR_EXPRESSION "/nonexistent/socket is unavailable: .*that memcached is running")
  if(TARGET example_catalog)
    stage_test(manual NAME Example.catalog_locked
      COMMAND ${packaging}/example_test.sh $<TARGET_FILE:example_catalog>
        "100 objects, 0 computations wasted"
      PROPERTIES ENVIRONMENT CATALOG_LOCKING=on)
    stage_test(manual NAME Example.catalog_without_memcached
      COMMAND ${with_memcached} sh -c "cd \"$WORK\" && ${no_server} CATALOG_LOCKING=on \"$0\""
        $<TARGET_FILE:example_catalog>)
  endif()
endif()
