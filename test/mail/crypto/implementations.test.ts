// Tests sealed boxes and mail between peers that use different cryptography backends.

import { beforeAll, describe, expect, it } from 'vitest'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { Findings } from '../../core/crypto/findings.ts'
import { everySuite, SUITE_PAIRS, type SuiteName } from '../../core/crypto/suites.ts'
import { MAIL_COMPARISONS } from './comparison.ts'

let suites: Record<SuiteName, Suite>
beforeAll(async () => {
  suites = await everySuite()
})

describe.each(SUITE_PAIRS)('%s with %s', (one, other) => {
  it.each(Object.entries(MAIL_COMPARISONS))(
    'passes the compatibility check: %s',
    async (_, compare) => {
      const findings = new Findings()
      await compare(suites[one], suites[other], findings)
      expect(findings.wrong).toEqual([])
      expect(findings.checks).toBeGreaterThan(5)
    },
  )
})
