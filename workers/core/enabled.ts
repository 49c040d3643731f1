// Refuses requests for optional features and networks that the deployment has not enabled. Each
// error names the line of configuration to add. optional-features.ts describes the two ways to
// enable a feature.

import { matches } from '../../protocol/core/access/access.ts'
import { DEFAULT_NETWORK, isNetworkName } from '../../protocol/core/base/names.ts'
import { accessMode } from './access/authorization.ts'
import type { EdgeContext, EdgeFeature } from './feature.ts'
import { OPTIONAL_FEATURES } from './optional-features.ts'
import { refuse, setRefusalStyle } from './refusal.ts'

/**
 * The features that an application's Worker has exported. Each `waypost/edge/NAME` module adds its
 * feature when it is loaded.
 */
export const exportedFeatures: Record<string, EdgeFeature> = {}

/** The line with which an application's own Worker enables a feature. */
export const exportLine = (name: string) => `export * from 'waypost/edge/${name}'`

/**
 * Cloudflare creates a class only if the configuration declares it. If a feature's class
 * is not declared, this returns instructions for adding it.
 */
export function missingBindingAdvice(
  env: object,
  features: readonly EdgeFeature[],
): string | undefined {
  const objects = features.flatMap((feature) => Object.entries(feature.objects ?? {}))

  const missing = objects.find(([binding]) => !(binding in env))
  if (missing === undefined) {
    return undefined
  }

  const [binding, className] = missing
  return (
    `the binding ${binding} is missing: use waypost() from waypost/vite, or in your wrangler configuration, ` +
    `add { "name": "${binding}", "class_name": "${className}" } to durable_objects.bindings, ` +
    `and "${className}": { "type": "durable-object", "storage": "sqlite" } to exports`
  )
}

/**
 * Refuses a request to a feature that is not enabled. The message fits the 123 bytes of a socket's
 * close reason.
 */
export function refuseDisabled(c: EdgeContext): Response | undefined {
  const { path } = c.req
  const match = Object.entries(OPTIONAL_FEATURES).find(([, { paths }]) => paths.test(path))
  if (match === undefined) {
    return undefined
  }

  const [name, { refusalStyle }] = match
  if (isEnabled(c, name)) {
    return undefined
  }

  // The feature's route may be missing, so it has not said how its clients read a refusal.
  if (refusalStyle !== undefined) {
    setRefusalStyle(c.req.raw, refusalStyle)
  }

  return refuseWithAdvice(c, 'disabled', `${name} is disabled; ${adviseHowToEnable(c, name)}`)
}

function isEnabled(c: EdgeContext, name: string): boolean {
  if (name in exportedFeatures) {
    return true
  }

  const isBundled = c.get('features').some((feature) => feature.name === name)
  return isBundled && isListed(c, name)
}

function isListed(c: EdgeContext, name: string): boolean {
  return c.get('settings').FEATURES.includes(name)
}

function adviseHowToEnable(c: EdgeContext, name: string): string {
  // This repository's Worker and test edges always have the variable FEATURES, and contain all that
  // it lists. So a feature that is listed but disabled means that the Worker is an application's.
  const usesSetting = c.env.FEATURES !== undefined && !isListed(c, name)

  return usesSetting
    ? `add FEATURES = "${name}" to the edge's [vars] in wrangler.toml`
    : `add this line to your Worker: ${exportLine(name)}`
}

/** An HTTP response shows the `message`, and a socket's close reason shows the `detail`. */
function refuseWithAdvice(c: EdgeContext, code: string, message: string): Response {
  return refuse(c, 403, code, message, { detail: message })
}

/**
 * Returns a network that the request names, and that the setting NETWORKS does not list. The routes
 * themselves refuse invalid names.
 */
export function findUnlistedNetwork(c: EdgeContext): string | undefined {
  const { NETWORKS } = c.get('settings')
  const fromRoute = c.get('route')?.network?.(c) ?? DEFAULT_NETWORK
  const fromQuery = c.req.queries('network') ?? []

  return [fromRoute, ...fromQuery].find(
    (network) =>
      network !== DEFAULT_NETWORK && !matches(NETWORKS, network) && isNetworkName(network),
  )
}

/**
 * Refuses a request for a network that an open edge does not list. Each network has its own objects
 * and limits, so an attacker could otherwise multiply those limits by inventing names.
 *
 * A closed edge needs no list, because its access checks admit a user to only one network. So its
 * public routes accept any name, and must never call an object of the network that they are given.
 */
export function refuseUnlistedNetwork(c: EdgeContext): Response | undefined {
  const unlisted = accessMode(c) === 'open' ? findUnlistedNetwork(c) : undefined
  if (unlisted === undefined) {
    return undefined
  }

  // The network name goes at the end of the message, because a socket's close reason may be
  // truncated.
  const message = `this network is not served; add to the edge's vars: NETWORKS = "${unlisted}"`
  return refuseWithAdvice(c, 'network-denied', message)
}
