// Checks the platform and the arguments of `connect()`.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_NETWORK, isNetworkName } from '../../protocol/core/base/names.ts'
import type { DeclineReason } from '../../protocol/core/wire/frame-registry.ts'
import type { ConnectOptions } from './api.ts'
import { checkOptions } from './base/options.ts'
import type { ClientOptions } from './client-parts.ts'

export const CONNECT_OPTIONS = [
  'features',
  'network',
  'relayOnly',
  'identity',
  'token',
  'auth',
  'replace',
  'iceServers',
  'signal',
  'traceparent',
  'debug',
] as const

/** These are allowed only together with `auth`. `waypost/node` sets `directory`. */
const LOGIN_OPTIONS = ['secret', 'onSignedOut', 'directory']

export interface ParsedOptions {
  readonly urls: readonly URL[]
  /** The options that the client keeps, with their defaults. */
  readonly settings: ClientOptions
}

/** Checks the APIs that a runtime is most likely to lack. docs/browsers.md lists the versions. */
export function checkPlatform(): void {
  const needed = {
    'Promise.withResolvers': Promise.withResolvers,
    'AbortSignal.any': globalThis.AbortSignal?.any,
    'URL.canParse': URL.canParse,
    'crypto.getRandomValues': globalThis.crypto?.getRandomValues, // React Native lacks it.
    WebSocket: globalThis.WebSocket,
  }

  for (const [name, api] of Object.entries(needed)) {
    if (!api) {
      throw new WaypostError('unsupported', `this runtime has no ${name}`)
    }
  }
}

/** Throws if an argument is invalid. */
export function parseOptions(
  edge: string | readonly string[],
  options: ConnectOptions,
): ParsedOptions {
  // A caller without types may pass null, which `checkOptions` then rejects.
  const hasLogin = Boolean(options?.auth)
  checkOptions('connect', options, [...CONNECT_OPTIONS, ...(hasLogin ? LOGIN_OPTIONS : [])])

  const { network = DEFAULT_NETWORK, relayOnly = false, features = [] } = options
  if (typeof network !== 'string') {
    throw new TypeError('connect: network must be a string')
  }

  if (!isNetworkName(network)) {
    throw new RangeError(`connect: network is not well formed: ${JSON.stringify(network)}`)
  }

  if (options.replace && !options.identity && !hasLogin) {
    throw new TypeError('connect: replace needs an identity')
  }

  if (typeof relayOnly !== 'boolean') {
    throw new TypeError('connect: relayOnly must be a boolean')
  }

  if (options.traceparent !== undefined && typeof options.traceparent !== 'function') {
    throw new TypeError('connect: traceparent must be a function')
  }

  if (!Array.isArray(features) || features.some((feature) => typeof feature?.load !== 'function')) {
    throw new TypeError('connect: features must be an array of imported features, such as [mail]')
  }

  const urls = [edge].flat().map((address) => parseEdgeUrl(address))
  if (urls.length === 0) {
    throw new TypeError('connect: the list of edges is empty')
  }

  const { traceparent, replace } = options
  const directDisabledReason = findDirectDisabledReason(relayOnly)
  return { urls, settings: { network, directDisabledReason, traceparent, replace } }
}

/** Returns undefined if the client can connect directly to its peers. */
function findDirectDisabledReason(relayOnly: boolean): DeclineReason | undefined {
  if (relayOnly) {
    return 'relay-only'
  }

  const hasWebRtc = typeof RTCPeerConnection === 'function'
  return hasWebRtc ? undefined : 'no-webrtc'
}

function parseEdgeUrl(edge: string): URL {
  let url: URL
  try {
    // In a browser, the edge's URL may be relative to the page.
    url = new URL(edge, typeof location === 'undefined' ? undefined : location.href)
  } catch {
    throw new TypeError(`connect: the edge must be a URL, not ${JSON.stringify(edge)}`)
  }

  if (url.protocol !== 'https:' && url.protocol !== 'http:') {
    throw new TypeError('connect: the edge must be an https: or http: URL')
  }

  if (url.username !== '' || url.password !== '') {
    throw new TypeError("connect: the edge's URL must not contain a user name or password")
  }

  if (!url.pathname.endsWith('/')) {
    url.pathname += '/'
  }

  url.search = ''
  url.hash = ''
  return url
}
