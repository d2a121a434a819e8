// The version of this build, such as `1.0.0+6dfb614`. The commit after the plus sign tells apart the builds
// between two releases. It is missing if the sources were built outside a git checkout.

/** The version of this build. The build script `build.mjs` replaces this identifier with a string literal. */
declare const BUILD_VERSION: string

export const version = BUILD_VERSION
