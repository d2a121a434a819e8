// Refuses a major version of the AI SDK that this code is not written for. With another one, chats would fail in
// obscure ways, such as by saving empty answers. A range in `peerDependencies` would instead keep applications that do
// not use chats from installing Carillon.
import sdk from 'ai/package.json' with { type: 'json' }

export const supportedSdkMajor = 7

/** Throws TypeError unless the installed package `ai` has the supported major version. */
export const checkSdkVersion = (): void => {
  if (sdk.version.startsWith(`${supportedSdkMajor}.`)) return
  const problem = `carillon/ai-sdk supports version ${supportedSdkMajor} of the package ai, and not ${sdk.version}`
  throw new TypeError(`${problem}: install ai@${supportedSdkMajor}, or a release of Carillon for your version`)
}
