// The optional features that an application has enabled in its own Worker, by exporting them.

import type { EdgeFeature } from './feature.ts'

/**
 * The features that an application's Worker has exported. Each `waypost/edge/NAME` module adds its
 * feature when it is loaded.
 */
export const exportedFeatures: Record<string, EdgeFeature> = {}

/** The line with which an application's own Worker enables a feature. */
export const exportLine = (name: string) => `export * from 'waypost/edge/${name}'`

/**
 * Cloudflare creates a class only if the configuration declares it. If an exported feature's class
 * is not declared, this returns instructions for adding it.
 */
export function missingBindingAdvice(env: object): string | undefined {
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
