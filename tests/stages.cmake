# Every test belongs to one stage of run.sh, which builds the target STAGE_tests and runs the tests with the label STAGE.
include(GoogleTest)
set(test_stages quick more workloads interposed compatibility manual release)
foreach(stage IN LISTS test_stages)
  add_custom_target(${stage}_tests)
endforeach()

# stage_test(STAGE NAME name COMMAND word... [PROPERTIES name value...])
#   Adds one test. The stage builds the targets that the command names.
# stage_test(STAGE EACH_IN program [FILTER pattern] [PREFIX text] [ARGUMENTS word...] [PROPERTIES name value...])
#   Adds each test of a GoogleTest program, with the program's name as a second label.
function(stage_test stage)
  if(NOT stage IN_LIST test_stages)
    message(FATAL_ERROR "stage_test() must begin with one of these stages: ${test_stages}")
  endif()
  cmake_parse_arguments(PARSE_ARGV 1 test "" "NAME;EACH_IN;FILTER;PREFIX" "COMMAND;ARGUMENTS;PROPERTIES")
  if(test_EACH_IN)
    # Listing the tests can exceed the default of 5 s while compilers are running, or under an emulator.
    gtest_discover_tests(${test_EACH_IN} DISCOVERY_TIMEOUT 300
      TEST_FILTER ${test_FILTER} TEST_PREFIX ${test_PREFIX} EXTRA_ARGS ${test_ARGUMENTS}
      PROPERTIES TIMEOUT 300 LABELS ${stage} LABELS ${test_EACH_IN} ${test_PROPERTIES})
    add_dependencies(${stage}_tests ${test_EACH_IN})
    return()
  endif()

  add_test(NAME ${test_NAME} COMMAND ${test_COMMAND})
  set_tests_properties(${test_NAME} PROPERTIES LABELS ${stage} ${test_PROPERTIES})
  string(REGEX MATCHALL "TARGET_FILE:[^>]+" targets "${test_COMMAND}")
  list(TRANSFORM targets REPLACE "TARGET_FILE:" "")
  list(GET test_COMMAND 0 program)
  foreach(target IN LISTS targets program)
    if(TARGET ${target})
      add_dependencies(${stage}_tests ${target})
    endif()
  endforeach()
endfunction()
