// Refuses requests for optional features and networks that the deployment has not enabled. Each
// error names the line of configuration to add. Networks must be listed because each has its own
// objects and limits. An attacker could multiply those limits by inventing network names.

import { matches } from '../../../protocol/core/access/access.ts'
import { DEFAULT_NETWORK, isNetworkName } from '../../../protocol/core/base/names.ts'
import type { EdgeContext, EdgeFeature } from '../feature.ts'
import { OPTIONAL_FEATURES } from '../optional-features.ts'
import { refuse, setSocketRefusal } from '../refusal.ts'

/**
 * The features that an application's Worker has exported. Each `waypost/edge/NAME` module adds its
 * feature when it is loaded.
 */
export const exportedFeatures: Record<string, EdgeFeature> = {}

/** The line with which an application's own Worker enables a feature. */
export const exportLine = (name: string) => `export * from 'waypost/edge/${name}'`

/**
 * Refuses a request to a feature that is not enabled. The message fits the 123 bytes of a socket's
 * close reason.
 */
export function refuseDisabled(c: EdgeContext): Response | undefined {
  const { path } = c.req
  const match = Object.entries(OPTIONAL_FEATURES).find(([, { paths }]) => paths.test(path))
  const [name, optionalFeature] = match ?? []
  if (name === undefined || name in exportedFeatures) {
    return undefined
  }

  const isListed = c.get('settings').FEATURES.includes(name)
  const isBundled = c.get('features').some((feature) => feature.name === name)
  if (isListed && isBundled) {
    return undefined
  }

  if (optionalFeature?.socketRefusal !== undefined) {
    setSocketRefusal(c.req.raw, optionalFeature.socketRefusal)
  }

  // The advice depends on how the edge was deployed. Every configuration that our CLI generates
  // sets FEATURES, so if that setting is missing, we must be running in an application's own
  // Worker. The same holds if the feature is listed but its code is not in the bundle.
  const isOwnWorker = isListed || c.env.FEATURES === undefined
  const advice = isOwnWorker
    ? `add this line to your Worker: ${exportLine(name)}`
    : `add FEATURES = "${name}" to the edge's [vars] in wrangler.toml`
  const message = `${name} is disabled; ${advice}`

  return refuse(c, 403, 'disabled', message, { detail: message })
}

/**
 * Cloudflare creates a class only if the configuration declares it. If an exported feature's class
 * is not declared, this returns instructions for adding it.
 */
export function missingBinding(env: object): string | undefined {
  const objects = Object.values(exportedFeatures).flatMap((feature) =>
    Object.entries(feature.objects ?? {}),
  )

  const missing = objects.find(([binding]) => !(binding in env))
  if (missing === undefined) {
    return undefined
  }

  const [binding, className] = missing
  return (
    `in your wrangler configuration, add { "name": "${binding}", "class_name": "${className}" } to durable_objects.bindings, ` +
    `and "${className}": { "type": "durable-object", "storage": "sqlite" } to exports`
  )
}

function isServed(patterns: readonly string[], network: string): boolean {
  return network === DEFAULT_NETWORK || matches(patterns, network)
}

/**
 * Refuses a request that names a network which this edge does not serve. The routes themselves
 * refuse invalid names.
 */
export function refuseUnlistedNetwork(c: EdgeContext): Response | undefined {
  const { NETWORKS } = c.get('settings')
  const fromRoute = c.get('route')?.network?.(c) ?? DEFAULT_NETWORK
  const fromQuery = c.req.queries('network') ?? []

  const isUnlisted = (network: string) => !isServed(NETWORKS, network) && isNetworkName(network)
  const unlisted = [fromRoute, ...fromQuery].find(isUnlisted)
  if (unlisted === undefined) {
    return undefined
  }

  // The network name goes at the end of the message, because a socket's close reason may be
  // truncated.
  const message = `this network is not served; add to the edge's [vars] in wrangler.toml: NETWORKS = "${unlisted}"`
  return refuse(c, 403, 'network-denied', message, { detail: message })
}
