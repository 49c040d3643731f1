// The errors for a call that needs a feature which the application has not passed to `connect()`.

import { WaypostError } from '../../../protocol/core/base/errors.ts'

/** The entry point of each feature that the core's API can need. */
const ENTRY_POINTS = {
  calls: 'waypost/calls',
  failover: 'waypost',
  mail: 'waypost/mail',
  peerExchange: 'waypost/experimental/network',
}

export type FeatureName = keyof typeof ENTRY_POINTS

export function importHint(feature: FeatureName): string {
  return `Add \`import { ${feature} } from '${ENTRY_POINTS[feature]}'\`, and pass \`features: [${feature}]\` to connect().`
}

/** `what` is the subject of the message, such as 'addMedia'. */
export function missingFeatureError(what: string, feature: FeatureName): WaypostError {
  const message = `${what} needs the feature ${feature} from '${ENTRY_POINTS[feature]}'`
  return new WaypostError('unsupported', message, { hint: importHint(feature) })
}
