// Helpers for reaching a room's Durable Object, and for running the edge with settings that differ
// from wrangler.toml.

import { createExecutionContext } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { roomObjectName } from '../../../protocol/core/base/names.ts'
import { type RawCoreSettings, settings as readSettings } from '../../../workers/core/settings.ts'
import edge from '../../../workers/index.ts'

interface TestEnv {
  readonly ROOMS: DurableObjectNamespace
}
const bindings = env as unknown as TestEnv & Record<string, unknown>
const DEPLOYED = { ...env } as RawCoreSettings

export function roomObject(room: string, network = 'default'): DurableObjectStub {
  return bindings.ROOMS.getByName(roomObjectName(network, room))
}

/**
 * Applies these settings to the deployment while `run` runs. The Worker reads settings on every
 * request, but Durable Objects read them only when they are created, so each test that uses this
 * needs its own rooms.
 */
export async function deployedWith<T>(
  settings: Readonly<Record<string, unknown>>,
  run: () => Promise<T>,
): Promise<T> {
  const before = Object.fromEntries(Object.keys(settings).map((name) => [name, bindings[name]]))
  rebind(settings)

  try {
    return await run()
  } finally {
    rebind(before)
  }
}

function rebind(values: Readonly<Record<string, unknown>>): void {
  Object.assign(bindings, values)
  // The Worker caches the settings of the last environment that it saw. Reading a different
  // environment clears that cache.
  readSettings(DEPLOYED)
}

/** Sends a request to an edge whose bindings differ from those in wrangler.toml. */
export function askWith(others: object, url: string, init: object = {}): Promise<Response> {
  const request = new Request(url, init)
  return edge.fetch(request, { ...bindings, ...others } as never, createExecutionContext())
}

/** Limits so high that no test conversation reaches them. */
export const UNLIMITED = { ROOM_TOKENS_PER_SECOND: 1_000_000, ROOM_BYTES_PER_SECOND: 2 ** 30 }
