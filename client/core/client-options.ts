// Checks the platform and the arguments of `createClient()`.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import type { DeclineReason } from '../../protocol/core/wire/frame-registry.ts'
import type { ClientOptions } from './api.ts'
import { checkNetwork, checkOptions, parseEdgeUrl } from './base/options.ts'
import type { ClientSettings } from './client-parts.ts'

export const CLIENT_OPTIONS = [
  'edge',
  'network',
  'relayOnly',
  'identity',
  'token',
  'auth',
  'replace',
  'iceServers',
  'timeoutMs',
  'signal',
  'traceparent',
  'debug',
] as const

/** These are allowed only together with `auth`. `waypost/node` sets `directory`. */
export const LOGIN_OPTIONS = ['userId', 'secret', 'onSignedOut', 'directory']

export interface ParsedOptions {
  readonly urls: readonly URL[]
  /** The options that the client keeps, with their defaults. */
  readonly settings: ClientSettings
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

/** Checks what a handle needs even if it never starts: the options' names, timeout and signal. */
export function checkHandleOptions(options: ClientOptions): void {
  if (typeof options !== 'object') {
    throw new TypeError("createClient: expected options, such as { edge: '/edge' }")
  }

  // A caller without types may pass null, which `checkOptions` then rejects.
  const hasLogin = Boolean(options?.auth)
  checkOptions('createClient', options, [...CLIENT_OPTIONS, ...(hasLogin ? LOGIN_OPTIONS : [])])
}

/** Throws if an argument is invalid. */
export function parseOptions(options: ClientOptions): ParsedOptions {
  checkHandleOptions(options)

  const { edge, network = DEFAULT_NETWORK, relayOnly = false } = options
  checkNetwork('createClient', network)

  if (options.replace && !options.identity && !options.auth) {
    throw new TypeError('createClient: replace needs an identity')
  }

  if (typeof relayOnly !== 'boolean') {
    throw new TypeError('createClient: relayOnly must be a boolean')
  }

  if (options.traceparent !== undefined && typeof options.traceparent !== 'function') {
    throw new TypeError('createClient: traceparent must be a function')
  }

  if (options.onSignedOut !== undefined && typeof options.onSignedOut !== 'function') {
    throw new TypeError('createClient: onSignedOut must be a function')
  }

  // An app whose session is still loading must not start as whoever was here last.
  if ('userId' in options && (typeof options.userId !== 'string' || options.userId === '')) {
    throw new TypeError('createClient: userId must be a non-empty string, or be left out')
  }

  const urls = [edge].flat().map((address) => parseEdgeUrl('createClient', address))
  if (urls.length === 0) {
    throw new TypeError('createClient: the list of edges is empty')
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
