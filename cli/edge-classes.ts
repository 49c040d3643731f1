// Leaves the classes of disabled features out of a wrangler configuration.

export interface ClassConfig {
  readonly durable_objects: {
    readonly bindings: readonly { readonly name: string; readonly class_name: string }[]
  }
  readonly exports: Readonly<Record<string, unknown>>
}

/** `optional` has the classes of each optional feature. Several features may share a class. */
export function listDisabledClasses(
  optional: Readonly<Record<string, readonly string[]>>,
  enabledFeatures: readonly string[],
): string[] {
  const needed = enabledFeatures.flatMap((feature) => optional[feature] ?? [])
  const all = new Set(Object.values(optional).flat())

  return [...all].filter((name) => !needed.includes(name))
}

export function withoutClasses<Config extends ClassConfig>(
  config: Config,
  names: readonly string[],
): Config {
  const { durable_objects: objects, exports } = config
  const bindings = objects.bindings.filter(({ class_name: name }) => !names.includes(name))
  return {
    ...config,
    durable_objects: { ...objects, bindings },
    exports: Object.fromEntries(Object.entries(exports).filter(([name]) => !names.includes(name))),
  }
}
