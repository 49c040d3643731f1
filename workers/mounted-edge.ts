// Implements `waypost/edge`, which mounts the edge and its dashboard under a path of an
// application's own Worker.

import { createEdge } from './core/edge.ts'
import { exportedFeatures, exportLine } from './core/exported-features.ts'
import type { Authorize, EdgeFeature } from './core/feature.ts'
import { withCore } from './core/index.ts'
import { OPTIONAL_FEATURES } from './core/optional-features.ts'
import { serveDashboard } from './dashboard.ts'

export interface EdgeOptions {
  /**
   * The path of the edge. Requests for other paths are handled as if the edge were at the root.
   * Default: '/edge'.
   */
  readonly path?: string
  readonly authorize?: Authorize
  /** Options for individual features, keyed by feature name. */
  readonly [feature: string]: unknown
}

interface Configurable {
  readonly name: string
  configure?(option: unknown): unknown
}

interface MountedEdge {
  fetch(request: Request, env: never, context: ExecutionContext): Promise<Response>
}

/**
 * Returns the `edge()` function that applications call. `features` are the Worker's features, and
 * `objectFeatures` their counterparts in the Durable Objects, which receive the same options.
 */
export function edgeWith(
  features: Readonly<Record<string, EdgeFeature>>,
  objectFeatures: readonly Configurable[] = [],
) {
  return ({ path = '/edge', authorize, ...featureOptions }: EdgeOptions = {}): MountedEdge => {
    const allFeatures = withCore(applyOptions(featureOptions, features, objectFeatures))
    const worker = createEdge(allFeatures, authorize)
    const base = path.replace(/\/+$/, '')

    return {
      async fetch(request, env, context) {
        const url = new URL(request.url)

        // The dashboard's relative URLs need the trailing slash.
        if (url.pathname === base && base !== '') {
          return Response.redirect(`${url.origin}${base}/${url.search}`, 308)
        }

        if (url.pathname.startsWith(`${base}/`)) {
          url.pathname = url.pathname.slice(base.length)
        }

        const file = await serveDashboard(request, url.pathname, env)
        return file ?? worker.fetch(new Request(url, request), env, context)
      },
    }
  }
}

/**
 * Passes each option to the feature of the same name, both in the Worker and in Durable Objects.
 */
function applyOptions(
  options: Readonly<Record<string, unknown>>,
  features: Readonly<Record<string, EdgeFeature>>,
  objectFeatures: readonly Configurable[],
): Record<string, EdgeFeature> {
  // `exportedFeatures` are the optional ones, which an application enables by exporting them.
  const enabled: Record<string, EdgeFeature> = { ...features, ...exportedFeatures }

  for (const [name, option] of Object.entries(options)) {
    if (name in OPTIONAL_FEATURES && !(name in enabled)) {
      throw new TypeError(
        `edge: ${name} is disabled; add this line to your Worker: ${exportLine(name)}`,
      )
    }

    // We reject unknown options, because ignoring a misspelt `authorize` would leave the edge open
    // to everyone.
    const configure = enabled[name]?.configure
    if (configure === undefined) {
      const configurable = Object.keys(enabled).filter((feature) => enabled[feature]?.configure)
      const known = ['path', 'authorize', ...configurable]
      throw new TypeError(`edge: unknown option '${name}'; use ${known.join(' or ')}`)
    }

    objectFeatures.find((feature) => feature.name === name)?.configure?.(option)
    enabled[name] = configure(option)
  }

  return enabled
}
