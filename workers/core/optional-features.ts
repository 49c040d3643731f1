// Optional features are served only if a deployment enables them, because each one adds ways for
// anonymous clients to run up the bill.
//
// There are two ways to enable an optional feature. An application adds it to its Worker with
// `export * from 'waypost/edge/NAME'`. This repository's Worker and `waypost/test` use the setting
// FEATURES instead.
//
// The core has to know the paths of these features, so that it can tell the developer which line to
// add even if the feature's code is not in the bundle.

import { text } from '../../protocol/core/edge/settings/setting-types.ts'
import type { RefusalStyle } from './refusal.ts'

interface OptionalFeature {
  readonly paths: RegExp
  /**
   * How to refuse a socket so that the feature's clients understand it. Default: with Waypost's
   * refusal frame.
   */
  readonly refusalStyle?: RefusalStyle
}

/** Keyed by the name of the feature's folder. */
export const OPTIONAL_FEATURES: Readonly<Record<string, OptionalFeature>> = {
  agreement: { paths: /^\/v1\/agreements\// },
  ipfs: { paths: /^\/routing\// },
  parties: { paths: /^\/parties\//, refusalStyle: 'close' },
  peerjs: {
    paths: /^\/compat\/peerjs(\/|$)/,
    refusalStyle: (msg) => JSON.stringify({ type: 'ERROR', payload: { msg } }),
  },
  private: { paths: /^\/(v1|network)\/private(\/|$)/ },
  tracker: { paths: /^\/compat\/tracker(\/|$)/, refusalStyle: 'close' },
  'y-webrtc': { paths: /^\/compat\/y-webrtc(\/|$)/, refusalStyle: 'status' },
}

const NAMES = Object.keys(OPTIONAL_FEATURES)

export const FEATURES = text<readonly string[]>(
  `[Optional features](guides/hosting.md#optional-features) to enable in \`waypost/test\` or a clone of Waypost, separated by commas. \`*\` enables all of them. An app exports them instead`,
  {
    default: '',
    requirement: `must be * or some of ${NAMES.join(', ')}, separated by commas`,
    parse: (raw) => {
      const names = raw === '*' ? NAMES : (raw.match(/[^\s,]+/g) ?? [])
      return names.every((name) => NAMES.includes(name)) ? names : undefined
    },
  },
)
