// Optional features are served only if a deployment asks for them, because each one adds ways for strangers to spend its money.
//
// There are two ways to ask. The setting FEATURES lists them, and `npx waypost deploy` then bundles only those. An application with its
// own Worker bundles a feature itself, with `export * from 'waypost/edge/NAME'`, and needs no setting.
//
// The core has to know the paths of these features, so that it can name the missing line even if their code is not in the bundle.

import { text } from '../../protocol/core/settings/setting-types.ts'
import type { EdgeContext, EdgeFeature } from './feature.ts'
import { refuse, type SocketRefusal, setSocketRefusal } from './refusal.ts'

interface OptionalFeature {
  readonly paths: RegExp
  /** How to refuse a socket so that the feature's clients understand it. Default: with Waypost's refusal frame. */
  readonly socketRefusal?: SocketRefusal
}

/** By the names of their folders. */
export const OPTIONAL_FEATURES: Readonly<Record<string, OptionalFeature>> = {
  agreement: { paths: /^\/v1\/agreements\// },
  ipfs: { paths: /^\/routing\// },
  parties: { paths: /^\/parties\//, socketRefusal: 'close' },
  peerjs: {
    paths: /^\/compat\/peerjs(\/|$)/,
    socketRefusal: (msg) => JSON.stringify({ type: 'ERROR', payload: { msg } }),
  },
  private: { paths: /^\/(v1|network)\/private(\/|$)/ },
  tracker: { paths: /^\/compat\/tracker(\/|$)/, socketRefusal: 'close' },
  'y-webrtc': { paths: /^\/compat\/y-webrtc(\/|$)/, socketRefusal: 'status' },
  'y-websocket': { paths: /^\/compat\/y-websocket(\/|$)/, socketRefusal: 'close' },
}

const NAMES = Object.keys(OPTIONAL_FEATURES)

export const FEATURES = text<readonly string[]>(
  `[optional features](guides/deploy.md#optional-features) to serve, separated by commas. \`*\`: all`,
  '',
  `must be * or some of ${NAMES.join(', ')}, separated by commas`,
  (given) => {
    const names = given === '*' ? NAMES : (given.match(/[^\s,]+/g) ?? [])
    return names.every((name) => NAMES.includes(name)) ? names : undefined
  },
)

/** The features that an application's Worker has exported. Each `waypost/edge/NAME` adds its own when it is loaded. */
export const exportedFeatures: Record<string, EdgeFeature> = {}

/** The line with which an application's own Worker enables a feature. */
export const exportLine = (name: string) => `export * from 'waypost/edge/${name}'`

/** Refuses a request to a feature that is not enabled. The message fits the 123 bytes of a socket's close reason. */
export function refuseDisabled(c: EdgeContext): Response | undefined {
  const { path } = c.req
  const name = NAMES.find((each) => OPTIONAL_FEATURES[each]?.paths.test(path))
  if (name === undefined || name in exportedFeatures) return undefined
  const isListed = c.get('settings').FEATURES.includes(name)
  if (isListed && c.get('features').some((feature) => feature.name === name)) return undefined
  const how = OPTIONAL_FEATURES[name]?.socketRefusal
  if (how !== undefined) setSocketRefusal(c.req.raw, how)
  // Every configuration that we write has the setting, except that of an application's own Worker.
  const isOwnWorker = isListed || c.env.FEATURES === undefined
  const advice = isOwnWorker
    ? `add this line to your Worker: ${exportLine(name)}`
    : `add FEATURES = "${name}" to the edge's [vars] in wrangler.toml`
  const message = `${name} is disabled; ${advice}`
  return refuse(c, 403, 'disabled', message, { detail: message })
}

/** Cloudflare creates a class only if the configuration declares it. Returns what to add if that of an exported feature is missing. */
export function missingBinding(env: object): string | undefined {
  const objects = Object.values(exportedFeatures).flatMap((feature) => Object.entries(feature.objects ?? {}))
  const [binding, name] = objects.find(([each]) => !(each in env)) ?? []
  return (
    binding &&
    `in your wrangler configuration, add { "name": "${binding}", "class_name": "${name}" } to durable_objects.bindings, ` +
      `and "${name}": { "type": "durable-object", "storage": "sqlite" } to exports`
  )
}
