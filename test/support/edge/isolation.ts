// All edge tests share one workerd. After each file, this deletes the Durable Objects and restores
// the settings. It also resets the modules, because the Worker keeps state in memory.

import { reset } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { afterAll, vi } from 'vitest'
import { allowLimitOverrides } from '../servers/limit-overrides.ts'

allowLimitOverrides()

const bindings = env as unknown as Record<string, unknown>
const before = { ...bindings }

afterAll(async () => {
  for (const name of Object.keys(bindings)) {
    if (!(name in before)) {
      delete bindings[name]
    }
  }

  Object.assign(bindings, before)
  await reset()
  vi.resetModules()

  // Yjs prints a warning if it finds the global flag left by its previous import.
  Reflect.deleteProperty(globalThis, '__ $YJS$ __')
})
