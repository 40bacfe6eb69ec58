find_package(SQLite3)
find_package(PkgConfig)
pkg_check_modules(PQXX QUIET IMPORTED_TARGET libpqxx)
find_package(Boost 1.77 QUIET CONFIG)
find_package(prometheus-cpp CONFIG QUIET)
find_package(GTest QUIET)

add_compile_options(-O0)  # to optimise them takes longer than to run them

# memcachedlock_example(NAME SOURCE [PACKAGE TARGET]): left out where the target is not at hand.
function(memcachedlock_example name source)
  if(ARGC GREATER 2 AND NOT TARGET ${ARGV3})
    memcachedlock_left_out(${ARGV2} "the example ${name} is")
    return()
  endif()
  add_executable(example_${name} ${source})
  set_target_properties(example_${name} PROPERTIES OUTPUT_NAME ${name})
  target_link_libraries(example_${name}
    PRIVATE memcachedlock::memcachedlock memcachedlock_warnings ${ARGV3})
endfunction()

foreach(name IN ITEMS deadline first_lock guard keys long_work majority operations options readers
    restart service transfer with_lock with_rlock with_zlock worker write_function zlock)
  memcachedlock_example(${name} ${name}.cpp)
endforeach()
memcachedlock_example(catalog catalog/main.cpp SQLite SQLite::SQLite3)
memcachedlock_example(event_loop event_loop.cpp "Boost 1.77" Boost::headers)
memcachedlock_example(metrics monitoring/metrics.cpp prometheus-cpp prometheus-cpp::pull)
memcachedlock_example(outer_transaction outer_transaction.cpp SQLite SQLite::SQLite3)
memcachedlock_example(postgres postgres.cpp libpqxx PkgConfig::PQXX)
memcachedlock_example(quickstart quickstart.cpp SQLite SQLite::SQLite3)
memcachedlock_example(sqlite sqlite.cpp SQLite SQLite::SQLite3)
memcachedlock_example(testing testing.cpp GoogleTest GTest::gtest_main)
