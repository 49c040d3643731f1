// A card is public, so showing one must not prove that a carrier leads to its endpoint.

import { expect, it, vi } from 'vitest'
import { type Carrier, SecureCarriers } from '../../../client/core/link/secure-carriers.ts'
import { OwnKeys, PairKeys } from '../../../protocol/core/link/crypto/pair-keys.ts'
import { fixedSuite } from '../crypto/golden.ts'
import { goldenEndpoint } from '../crypto/golden-endpoint.ts'

async function createKeys(name: string): Promise<OwnKeys> {
  const endpoint = await goldenEndpoint(name, 'ephemeral')
  return new OwnKeys(fixedSuite(`${name} links`), { ...endpoint, bytes: endpoint.peer })
}

function createEnd(own: OwnKeys, remote: OwnKeys) {
  const listener = {
    admitsKeys: () => true,
    onPacket: vi.fn(),
    onCarrierUsed: vi.fn(),
    onKeys: vi.fn(),
    dropped: vi.fn(),
    onFailure: vi.fn(),
  }

  return { ...listener, secure: new SecureCarriers(new PairKeys(own, remote.ids), listener) }
}

it("counts a carrier as the endpoint's when its key arrives there, but not its card", async () => {
  const [adaKeys, bobKeys] = [await createKeys('ada'), await createKeys('bob')]
  const [ada, bob] = [createEnd(adaKeys, bobKeys), createEnd(bobKeys, adaKeys)]

  const impostor: Carrier = { via: 'relay', send() {} }
  bob.secure.receive(impostor, await adaKeys.cardFrame('both'))
  await expect.poll(() => bob.secure.keys.canSeal).toBe(true)

  const toAda: Carrier = { via: 'relay', send: (frame) => ada.secure.receive(toBob, frame) }
  const toBob: Carrier = { via: 'relay', send: (frame) => bob.secure.receive(toAda, frame) }
  ada.secure.requestKeys(toBob)
  await expect.poll(() => bob.secure.keys.canOpen).toBe(true)

  expect(bob.onCarrierUsed.mock.calls).toEqual([[toAda]])
})
