// Lets a test change a limit that is a constant in every deployment. The var `TEST_<NAME>` replaces
// the limit `<NAME>`, for example `vars: { TEST_MAILBOX_MESSAGES_MAX: 4 }`. This works in edges
// that are built from the sources for a test, and not in the package. A test of a machine needs
// none of this, because it passes its limits to the machine.

import { overrideLimitsInTests } from '../../../protocol/core/edge/settings/fixed-limits.ts'

/** Source code for the generated entry point of an edge, relative to the repository's root. */
export const ALLOW_LIMIT_OVERRIDES = `
import { allowLimitOverrides } from './test/support/servers/limit-overrides.ts'
allowLimitOverrides()
`

export function allowLimitOverrides(): void {
  overrideLimitsInTests((limits, env) => {
    const entries = Object.entries(limits).map(([name, value]) => {
      const given = Reflect.get(env, `TEST_${name}`) ?? ''
      return [name, given === '' ? value : parseLike(value, String(given))]
    })

    return Object.fromEntries(entries)
  })
}

/** Converts the text of a var to the type of the limit that it replaces. */
function parseLike(limit: unknown, text: string): unknown {
  if (typeof limit === 'number') {
    return Number(text)
  }

  if (typeof limit === 'boolean') {
    return text === 'true'
  }

  return Array.isArray(limit) ? text.split(',') : text
}
