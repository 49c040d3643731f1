// Checks that this edge works, and that it can reach an object of each class.

import { VERSION } from '../../../protocol/core/version.ts'
import type { EdgeContext, EdgeFeature, Namespace, Route } from '../feature.ts'
import { anyOf, described, json, ms, object, oneOf, only, text } from '../schema.ts'
import { within } from '../time-limit.ts'

/** A healthy object answers in milliseconds. Monitoring gives up after a few seconds. */
const PROBE_TIMEOUT_MS = 3_000
/** The name of the object that is probed. No network has this name. */
const PROBED = '/health'

const Probe = anyOf(
  object({ ok: only(true), latencyMs: ms }),
  object({ ok: only(false), latencyMs: ms, reason: text() }),
)

type Classes = Readonly<Record<string, string>>
type Probed = Namespace<{ probe(): Promise<unknown> }>

export function healthRoute(features: readonly EdgeFeature[]): Route {
  const objects: Classes = Object.assign({}, ...features.map((feature) => feature.objects))
  const probes = Object.fromEntries(Object.values(objects).map((name) => [name, Probe]))
  const body = object(
    {
      status: oneOf(['ok', 'unavailable']),
      version: text(),
      uptimeMs: described('Of this isolate', ms),
      objects: object(probes),
    },
    'Health',
  )
  return {
    summary: 'Is this edge alive, and can it reach an object of each class?',
    access: 'public',
    priority: 'critical',
    answers: { 200: json('All answered', body), 503: json('An object of some class did not answer', body) },
    handler: (c) => health(c, objects),
  }
}

/** The clock of a Worker stands still while it starts, so the first request counts as the start. */
let startedAtMs: number | undefined

async function health(c: EdgeContext, classes: Classes): Promise<Response> {
  startedAtMs ??= Date.now()
  const bindings = c.env as unknown as Readonly<Record<string, Probed>>
  const probes = Object.entries(classes).map(async ([binding, name]) => [
    name,
    await probe(() => (bindings[binding] as Probed).getByName(PROBED).probe()),
  ])
  const objects = Object.fromEntries(await Promise.all(probes)) as Record<string, { readonly ok: boolean }>
  const ok = Object.values(objects).every((each) => each.ok)
  const uptimeMs = Date.now() - startedAtMs
  const body = { status: ok ? 'ok' : 'unavailable', version: VERSION, uptimeMs, objects }
  return c.json(body, ok ? 200 : 503, { 'Cache-Control': 'no-store' })
}

async function probe(ask: () => Promise<unknown>) {
  const beganAtMs = Date.now()
  const reason = await within(PROBE_TIMEOUT_MS, ask).then(
    (answer) => (answer === undefined ? 'no answer in time' : undefined),
    () => 'the object failed',
  )
  const latencyMs = Date.now() - beganAtMs
  return reason === undefined ? { ok: true, latencyMs } : { ok: false, latencyMs, reason }
}
