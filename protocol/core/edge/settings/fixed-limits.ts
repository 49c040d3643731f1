// Limits that are constants in every deployment, but that take a test too long to reach, such as
// the half a million rows at which a DHT shard splits. Only the entry points that this repository's
// tests and benchmarks build install an override (test/support/servers/limit-overrides.ts).

type Override = <Limits extends object>(limits: Limits, env: object) => Limits

let override: Override | undefined

export function overrideLimitsInTests(replacement: Override): void {
  override = replacement
}

/** Returns `limits` unchanged, except in an edge that was built for a test. */
export function fixedLimits<Limits extends object>(limits: Limits, env: object): Limits {
  return override === undefined ? limits : override(limits, env)
}
