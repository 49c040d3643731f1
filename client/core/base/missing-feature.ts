// The errors for a call that needs a feature which the application has not switched on.

import { WaypostError } from '../../../protocol/core/base/errors.ts'

/** How to switch on each feature that another part's API can need. */
export const FEATURE_HINTS = {
  mail: "Call `openMail(waypost)`, from 'waypost/mail'.",
  peerExchange: "Call `enablePeerExchange(waypost)`, from 'waypost/experimental/network'.",
}

export type FeatureName = keyof typeof FEATURE_HINTS

/** `what` is the subject of the message, such as 'send: ttlMs'. */
export function missingFeatureError(what: string, feature: FeatureName): WaypostError {
  const message = `${what} needs the feature ${feature}`
  return new WaypostError('unsupported', message, { hint: FEATURE_HINTS[feature] })
}
