// Bundles app.js for Android with Metro and React Native's default configuration: node bundle.cjs FOLDER
const { realpathSync } = require('node:fs')
const { join } = require('node:path')
const { getDefaultConfig, mergeConfig } = require('@react-native/metro-config')
const { runBuild } = require('metro')

const [folder] = process.argv.slice(2)
const modules = join(__dirname, 'node_modules')
const config = mergeConfig(getDefaultConfig(folder), {
  watchFolders: [folder, realpathSync(modules)],
  resolver: { nodeModulesPaths: [modules], useWatchman: false },
  serializer: { getModulesRunBeforeMainModule: () => [], getPolyfills: () => [] },
  cacheStores: [],
  maxWorkers: 1,
  reporter: { update() {} },
})

// The profile `default` also compiles classes away, which the Hermes of the command line lacks.
const options = { platform: 'android', dev: false, minify: false, unstable_transformProfile: 'default' }
runBuild(config, { ...options, entry: 'app.js', out: join(folder, 'bundle.js') })
