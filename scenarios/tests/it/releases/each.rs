//! Makes one test for each release, so that the tests run side by side and a failure names its release.

/// Makes a module with one test for each of the `recorded` or the `supported` releases. Each test passes its release to
/// the async function with the name of the module. A further test fails if a release is missing in the lists below.
macro_rules! test_each_release {
    (recorded, $check:ident $(, $attribute:meta)?) => {
        test_each_release!(@module recorded, $check, [$($attribute)?], v0_1_0, v0_2_0, v0_3_0, v0_4_0, v0_5_0);
    };
    (supported, $check:ident $(, $attribute:meta)?) => {
        test_each_release!(@module supported, $check, [$($attribute)?], v0_4_0, v0_5_0);
    };
    (@module $versions:ident, $check:ident, $attributes:tt, $($test:ident),+) => {
        mod $check {
            use $crate::releases::{each::{test_each_release, version_of}, released::{self, Release}};

            $(test_each_release!(@test $check, $attributes, $test);)+

            #[test]
            fn no_release_lacks_this_test() {
                let tested = [$(version_of(stringify!($test))),+];
                assert_eq!(released::$versions(), tested, "update the lists in releases/each.rs");
            }
        }
    };
    (@test $check:ident, [$($attribute:meta)?], $test:ident) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        $(#[$attribute])?
        async fn $test() {
            super::$check(&Release::new(&version_of(stringify!($test)))).await;
        }
    };
}
pub(super) use test_each_release;

/// Returns `0.4.0` for the test `v0_4_0`.
pub fn version_of(test: &str) -> String {
    test.trim_start_matches('v').replace('_', ".")
}
