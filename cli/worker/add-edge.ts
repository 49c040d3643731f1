// Adds the edge to the configuration of an application's Worker. The application's own choices
// always stay. If one of them cannot work with the edge, the error says what to change.

import type { WorkerConfig } from '@cloudflare/vite-plugin'
import { edgeConfig, LAZY_MODULES_FLAG } from '../local-edge/local-edge.ts'

const PUBLIC_FETCH_FLAG = 'global_fetch_strictly_public'
/** The runtime refuses a flag together with its opposite. */
const OPPOSITE_FLAGS: Readonly<Record<string, string>> = {
  [PUBLIC_FETCH_FLAG]: 'global_fetch_private_origin',
  [LAZY_MODULES_FLAG]: 'legacy_module_registry',
  no_web_socket_compression: 'web_socket_compression',
}

/** Returns the keys that change. wrangler has already applied the selected environment to `app`. */
export function addEdge(
  app: WorkerConfig,
  edgePath: string,
  edge = edgeConfig(),
): Partial<WorkerConfig> {
  if (app.main === undefined) {
    throw new Error('The edge runs in your Worker. Set "main" in your wrangler configuration.')
  }

  const date = app.compatibility_date ?? edge.compatibility_date
  if (date < edge.compatibility_date) {
    throw new Error(
      `The edge needs a newer runtime than that of ${date}. ` +
        `Set "compatibility_date" to "${edge.compatibility_date}" in your wrangler configuration.`,
    )
  }

  const appNames = listBindingNames(app)
  const bindings = edge.durable_objects.bindings.filter(
    ({ class_name }) => !isDeleted(app, class_name),
  )
  refuseClashes(app, appNames, bindings)

  const freeName = appNames.includes('ASSETS') ? 'WAYPOST_ASSETS' : 'ASSETS'
  const binding = app.assets?.binding ?? freeName

  return {
    compatibility_date: date,
    compatibility_flags: addFlags(app, edge.compatibility_flags),
    durable_objects: {
      ...edge.durable_objects,
      ...app.durable_objects,
      bindings: [...app.durable_objects.bindings, ...bindings],
    },
    exports: declareClasses(app, edge.exports as WorkerConfig['exports']),
    assets: { ...app.assets, binding, run_worker_first: addRoutes(app, edgePath) },
    vars: { ...edge.vars, ...app.vars, ...(binding !== 'ASSETS' && { ASSETS_BINDING: binding }) },
    // Invocation logs contain access tokens, so they stay off unless they are asked for by name.
    observability: {
      ...edge.observability,
      ...app.observability,
      logs: { invocation_logs: false, ...app.observability?.logs },
    },
  }
}

function isDeleted({ exports, migrations }: WorkerConfig, name: string): boolean {
  const entry = exports?.[name]
  const lastMigration = migrations.findLast((step) => Object.values(step).flat().includes(name))
  const isMarked = entry !== undefined && 'state' in entry && entry.state === 'deleted'

  return isMarked || lastMigration?.deleted_classes?.includes(name) === true
}

/** Most kinds of binding, such as KV namespaces, are listed with their name as `binding`. */
function listBindingNames(app: WorkerConfig): unknown[] {
  const entries = Object.values(app).flat() as ({ binding?: string } | undefined)[]

  return [
    ...Object.keys(app.vars),
    ...app.durable_objects.bindings.map(({ name }) => name),
    ...entries.map((entry) => entry?.binding),
  ]
}

function refuseClashes(
  app: WorkerConfig,
  appNames: readonly unknown[],
  edgeBindings: readonly { readonly name: string; readonly class_name: string }[],
): void {
  const appClasses = app.durable_objects.bindings
    .filter(({ script_name }) => script_name === undefined)
    .map(({ class_name }) => class_name)
  const otherwise = 'or run the edge in a Worker of its own: npx waypost init edge --example edge'

  for (const { name, class_name } of edgeBindings) {
    if (appNames.includes(name)) {
      throw new Error(`The edge needs the binding name ${name}. Rename yours, ${otherwise}`)
    }

    if (appClasses.includes(class_name)) {
      throw new Error(`The edge needs the class name ${class_name}. Rename yours, ${otherwise}`)
    }
  }
}

/**
 * Returns the key `exports`, which a Worker with `migrations` cannot use for classes. Its developer
 * has to add our migration. Cloudflare runs those after the last tag that it has seen, so if we
 * appended one, it would skip all that the application adds later.
 */
function declareClasses(app: WorkerConfig, edgeExports: WorkerConfig['exports']) {
  if (app.migrations.length === 0) {
    return { ...edgeExports, ...app.exports }
  }

  const created = app.migrations.flatMap(({ new_sqlite_classes = [] }) => new_sqlite_classes)
  const missing = Object.keys(edgeExports).filter((name) => !created.includes(name))
  if (missing.length === 0) {
    return app.exports
  }

  const tag = `waypost-${app.migrations.length}`
  const migration = app.configPath?.endsWith('.toml')
    ? `[[migrations]]\ntag = "${tag}"\nnew_sqlite_classes = ${JSON.stringify(missing)}`
    : JSON.stringify({ tag, new_sqlite_classes: missing })

  throw new Error(
    'Add the classes of the edge to the end of "migrations" in your wrangler configuration:\n\n' +
      `${migration}\n\n` +
      'If you have already deployed the edge without "migrations", use "exports" for your classes.',
  )
}

function addFlags(app: WorkerConfig, edgeFlags: readonly string[]): string[] {
  const appFlags = app.compatibility_flags

  // A Worker on a route may pass requests on to its origin server. With that flag, they would
  // return to the Worker.
  const routes = app.routes ?? (app.route === undefined ? [] : [app.route])
  const mayHaveOrigin = routes.some((route) => !Object(route).custom_domain)

  const added = edgeFlags
    .filter((flag) => !appFlags.includes(OPPOSITE_FLAGS[flag] ?? flag))
    .filter((flag) => flag !== PUBLIC_FETCH_FLAG || !mayHaveOrigin)
  return [...new Set([...appFlags, ...added])]
}

/**
 * Returns `run_worker_first`. We extend a list but never start one, because every path that it
 * omits would then get the fallback page, including the application's own API.
 */
function addRoutes({ assets }: WorkerConfig, edgePath: string) {
  const appRules = assets?.run_worker_first ?? false
  if (!Array.isArray(appRules)) {
    return appRules
  }

  // wrangler refuses a rule that another one covers.
  const rules = [...new Set([...appRules, edgePath, `${edgePath}/*`])]
  const covers = (wide: string, rule: string) =>
    wide !== rule && wide.endsWith('*') && rule.startsWith(wide.slice(0, -1))
  return rules.filter((rule) => !rules.some((wide) => covers(wide, rule)))
}
