// Tests proof of work in real Chromium. The solver runs in a Web Worker, or on the main thread if
// Web Workers are forbidden. In both cases the page must keep painting, and aborting must stop the
// solver immediately.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import type * as Solver from '../../../client/core/edge/proof-of-work.ts'
import type * as Challenges from '../../../protocol/core/admission/challenge.ts'
import { PROOF_OF_WORK_BITS } from '../../../protocol/core/admission/limits.ts'
import { isValidProofOfWork } from '../../../protocol/core/admission/proof-of-work.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { workDuring } from '../../support/pages/frame-cost.ts'
import { pageScript } from '../../support/pages/page-script.ts'

declare global {
  var proofs: Pick<typeof Solver, 'solveChallenge'> & Pick<typeof Challenges, 'readChallenge'>
}

const hash = nativeHash(crypto.subtle as unknown as Subtle)
const BINDING = Uint8Array.from({ length: 32 }, (_, i) => 255 - i)
let browser: TestBrowser
let script = ''
let page: Page | undefined

beforeAll(async () => {
  // The code is minified, as it is when published. The Worker's program is built from the source
  // text of functions, which must survive minification.
  script = await pageScript(
    'proofs',
    `export { solveChallenge } from './client/core/edge/proof-of-work.ts'
export { readChallenge } from './protocol/core/admission/challenge.ts'`,
  )

  browser = await TestBrowser.launch()
})
afterEach(async () => {
  await page?.context().close()
  page = undefined
})
afterAll(async () => {
  await browser?.close()
})

function challengeOf(bits: number): number[] {
  const bytes = crypto.getRandomValues(new Uint8Array(32))
  bytes.set([1, bits, 16, 0], 4)
  return [...bytes]
}

/**
 * Opens a page that has `solveChallenge`. Web Workers can be allowed, forbidden by the page's
 * security policy, or unavailable.
 */
async function open(workers: 'allowed' | 'forbidden' | 'missing' = 'allowed'): Promise<Page> {
  page = await browser.page()
  await page.evaluate((how) => {
    if (how === 'missing') {
      Reflect.deleteProperty(globalThis, 'Worker')
    }

    if (how !== 'forbidden') {
      return
    }

    const policy = document.createElement('meta')
    policy.httpEquiv = 'Content-Security-Policy'
    policy.content = "worker-src 'none'"
    document.head.append(policy)
  }, workers)

  await page.evaluate(script)
  return page
}

function make(page: Page, challenge: number[]): Promise<number[]> {
  return page.evaluate(makeInPage, { challenge, binding: [...BINDING] })
}

/** Runs in the page. */
async function makeInPage(task: { challenge: number[]; binding: number[] }): Promise<number[]> {
  const challenge = proofs.readChallenge(Uint8Array.from(task.challenge))
  if (challenge === undefined) {
    throw new Error('no challenge')
  }

  let isSolving = true
  const paint = () => {
    if (isSolving) {
      requestAnimationFrame(paint)
    }
  }

  await new Promise(requestAnimationFrame)
  paint()

  const proofOfWork = await proofs.solveChallenge(challenge, Uint8Array.from(task.binding))
  isSolving = false
  return [...proofOfWork]
}

const isGood = (proofOfWork: number[], challenge: number[], bits: number) =>
  isValidProofOfWork(
    hash,
    { bytes: Uint8Array.from(challenge), bits, scope: 1, timeMs: 0 },
    BINDING,
    Uint8Array.from(proofOfWork),
  )

describe('a proof of work at the default difficulty', () => {
  it.each(['allowed', 'forbidden', 'missing'] as const)(
    'lets the page keep painting (Workers %s)',
    async (workers) => {
      const challenge = challengeOf(PROOF_OF_WORK_BITS)
      const page = await open(workers)
      const begun: string[] = []
      page.on('worker', (worker) => begun.push(worker.url()))
      const work = await workDuring(page, async () => {
        const made = await make(page, challenge)
        expect(await isGood(made, challenge, PROOF_OF_WORK_BITS)).toBe(true)
      })

      expect(begun.filter((url) => url.startsWith('blob:'))).toHaveLength(
        workers === 'allowed' ? 1 : 0,
      )

      // These are CPU times, so other processes cannot make the page look unresponsive.
      expect(work.longestTaskMs).toBeLessThan(250)
      expect(work.perFrameMs).toBeLessThan(100)
    },
  )
})

describe('an aborted proof of work', () => {
  it.each(['allowed', 'forbidden'] as const)('stops at once (Workers %s)', async (workers) => {
    const page = await open(workers)
    let running = 0
    page.on('worker', (worker) => {
      running++
      worker.once('close', () => running--)
    })

    // Solving a challenge of this difficulty would take minutes.
    const answer = await page.evaluate(
      async ({ challenge, binding }) => {
        const hard = proofs.readChallenge(Uint8Array.from(challenge))
        if (hard === undefined) {
          throw new Error('no challenge')
        }

        const stop = new AbortController()
        const made = proofs.solveChallenge(hard, Uint8Array.from(binding), { signal: stop.signal })
        await new Promise((resolve) => setTimeout(resolve, 300))
        stop.abort()

        const code = made.then(
          () => 'made',
          (error) => error.code,
        )
        const late = new Promise((resolve) => setTimeout(resolve, 100, 'still working'))

        return Promise.race([code, late])
      },
      { challenge: challengeOf(22), binding: [...BINDING] },
    )

    expect(answer).toBe('aborted')
    await expect.poll(() => running).toBe(0)
  })

  it('does not start if the signal was already aborted', async () => {
    const page = await open()
    const code = await page.evaluate(
      async ({ challenge, binding }) => {
        const hard = proofs.readChallenge(Uint8Array.from(challenge))
        if (hard === undefined) {
          throw new Error('no challenge')
        }

        const made = proofs.solveChallenge(hard, Uint8Array.from(binding), {
          signal: AbortSignal.abort(),
        })
        return made.catch((error) => error.code)
      },
      { challenge: challengeOf(22), binding: [...BINDING] },
    )

    expect(code).toBe('aborted')
  })
})
