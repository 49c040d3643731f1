// Measures the CPU time that a page spends on a hop's cryptography.

import { TestBrowser } from '../../support/pages/browser.ts'
import { pageScript } from '../../support/pages/page-script.ts'

/**
 * The work of a middle hop: it decrypts each cell from the incoming link, opens its box, and
 * encrypts the result for the next link.
 */
const HOP_WORK = `
import { openSuite } from './client/core/identity/open-suite.ts'
import { pureAead } from './protocol/core/crypto/noble.ts'
import { pureHash, pureKem } from './protocol/core/crypto/noble-classical.ts'
import { peerIdText } from './protocol/core/identity/peer-id.ts'
import { openBox, sealBoxes } from './protocol/experimental/private/crypto/boxes.ts'

export async function tickMs(cells, isNative) {
  const native = await openSuite()
  const suite = isNative ? native : { ...native, hash: pureHash, aead: pureAead, kem: pureKem(native.random) }
  const [key, link, nonce] = [await suite.kem.keyPair(suite.random(32)), await suite.aead.key(suite.random(32)), suite.random(12)]
  const route = { tick: 1, middleKey: key.publicKey, deliveryHop: peerIdText(suite.random(32)), deliveryKey: key.publicKey }
  const record = await link.seal(nonce, nonce, await sealBoxes(suite, route, { kind: 'cover' }))
  const times = []
  for (let tick = 0; tick < 7; tick++) {
    const startMs = performance.now()
    for (let cell = 0; cell < cells; cell++) {
      const { box } = await openBox(suite, key, 'middle', { tick: 1, box: await link.open(nonce, nonce, record) })
      await link.seal(nonce, nonce, box)
    }
    times.push(performance.now() - startMs)
  }
  return times.sort((a, b) => a - b)[3]
}`

/**
 * Returns the percentage of one core that is needed to forward `cells` cells in each five-second
 * tick.
 */
export async function hopPercent(cells: number): Promise<{ native: number; noble: number }> {
  const browser = await TestBrowser.launch()
  try {
    const page = await browser.page()
    await page.addScriptTag({ content: await pageScript('work', HOP_WORK) })
    const percent = async (isNative: boolean) =>
      Math.round(((await page.evaluate(`work.tickMs(${cells}, ${isNative})`)) as number) / 5) / 10

    return { native: await percent(true), noble: await percent(false) }
  } finally {
    await browser.close()
  }
}
