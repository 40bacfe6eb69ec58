"""The Conan 2 recipe. It packages the library from the checkout that contains this file."""

import os
import re

from conan import ConanFile
from conan.errors import ConanInvalidConfiguration
from conan.tools.build import check_min_cppstd
from conan.tools.cmake import CMake, CMakeToolchain, cmake_layout
from conan.tools.files import copy, load, rmdir

required_conan_version = ">=2.0"


class Memcachedlock(ConanFile):
    name = "memcachedlock"
    description = "Distributed locks on memcached"
    license = "MIT"
    package_type = "library"
    settings = "os", "arch", "compiler", "build_type"
    options = {"shared": [True, False]}
    default_options = {"shared": False}
    # Conan selects the newest version in a range, and packages such as libcurl and libpqxx reject OpenSSL 4.
    requires = "libmemcached/[>=1.0.18]", "fmt/[>=9]", "openssl/[>=3 <4]"
    generators = "CMakeDeps"

    @property
    def _checkout(self):
        return os.path.normpath(os.path.join(self.recipe_folder, "..", ".."))

    def set_version(self):
        header = load(self, os.path.join(self._checkout, "include", "memcachedlock", "version.hpp"))
        self.version = ".".join(re.findall(r"define MEMCACHEDLOCK_VERSION_(?:MAJOR|MINOR|PATCH) (\d+)", header))

    def export_sources(self):
        for name in "CMakeLists.txt", "LICENSE":
            copy(self, name, self._checkout, self.export_sources_folder)
        for name in "cmake", "include", "src":
            copy(self, "*", os.path.join(self._checkout, name), os.path.join(self.export_sources_folder, name))

    def validate(self):
        if self.settings.os != "Linux":
            raise ConanInvalidConfiguration("memcachedlock supports only Linux.")
        check_min_cppstd(self, 23)

    def layout(self):
        cmake_layout(self)

    def generate(self):
        toolchain = CMakeToolchain(self)
        for component in "CLI", "EXAMPLES", "TESTS":
            toolchain.cache_variables[f"MEMCACHEDLOCK_BUILD_{component}"] = False
        toolchain.generate()

    def build(self):
        cmake = CMake(self)
        cmake.configure()
        cmake.build()

    def package(self):
        CMake(self).install()
        copy(self, "LICENSE", self.source_folder, os.path.join(self.package_folder, "licenses"))
        # Conan generates its own CMake and pkg-config files, and the license is now where Conan expects it.
        for directory in "lib/cmake", "lib/pkgconfig", "share":
            rmdir(self, os.path.join(self.package_folder, directory))

    def package_info(self):
        self.cpp_info.libs = ["memcachedlock"]
        self.cpp_info.system_libs = ["pthread", "dl"]
