"""Stands in for ConanCenter's libmemcached, fmt, openssl or libcurl, depending on the name that it is created with."""

import os

from conan import ConanFile
from conan.tools.files import copy


class StandIn(ConanFile):
    package_type = "library"
    options = {"shared": [True, False], "header_only": [True, False]}
    default_options = {"shared": False, "header_only": False}

    def configure(self):
        if self.options.header_only:
            self.package_type = "header-library"
            del self.options.shared

    def requirements(self):
        if self.name == "libcurl":
            self.requires("openssl/[>=1.1 <4]")

    def package(self):
        if self.name == "libmemcached":  # ConanCenter's package has no pkg-config file either.
            library = "lib/libmemcached.so*" if self.options.shared else "lib/libmemcached.a"
            for pattern in "include/*", library:
                copy(self, pattern, os.environ["LIBMEMCACHED_PREFIX"], self.package_folder)

    def package_info(self):
        if self.name == "libmemcached":
            self.cpp_info.libs = ["memcached"]
        elif self.name == "fmt" and self.options.header_only:
            self.cpp_info.includedirs = []
            self.cpp_info.libdirs = []
            self.cpp_info.defines = ["FMT_HEADER_ONLY=1"]
            self.cpp_info.set_property("cmake_target_name", "fmt::fmt-header-only")
        elif self.name == "fmt":
            self.use_system_library(self.cpp_info, "fmt", "fmt::fmt")
        elif self.name == "openssl":
            self.cpp_info.set_property("cmake_file_name", "OpenSSL")
            self.use_system_library(self.cpp_info.components["ssl"], "ssl", "OpenSSL::SSL")
            self.use_system_library(self.cpp_info.components["crypto"], "crypto", "OpenSSL::Crypto")

    @staticmethod
    def use_system_library(component, library, target):
        component.includedirs = []
        component.libdirs = []
        component.system_libs = [library]
        component.set_property("cmake_target_name", target)
