// One end of a link that has only its keys, for tests that carry the frames themselves. This runs
// on every host.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import * as t from '../../../protocol/core/base/formats/basic-codecs.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { IdentityKind, Suite } from '../../../protocol/core/crypto/suite.ts'
import { createSession } from '../../../protocol/core/identity/credentials.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
import { OwnKeys, PairKeys } from '../../../protocol/core/link/crypto/pair-keys.ts'
import { LINK_FRAME } from '../../../protocol/core/link/frames.ts'

/** The same `seed` gives the same identity, but each call gives a new session. */
export async function createEndpoint(suite: Suite, seed: number, kind: IdentityKind) {
  const signer = await identityFromSeed(suite, new Uint8Array(32).fill(seed), kind)
  const session = await createSession(suite, signer)

  return new OwnKeys(suite, { ...session, bytes: signer.id, key: signer.key })
}

export class KeyedLink {
  readonly keys: PairKeys
  /** The frames that this end has been given, and why it has dropped some of them. */
  readonly frames: Uint8Array[] = []
  readonly drops: DropReason[] = []

  constructor(own: OwnKeys, remote: Pick<OwnKeys, 'ids'>) {
    this.keys = new PairKeys(own, remote.ids)
  }

  seal(text: string): Promise<Uint8Array> {
    return this.keys.seal(utf8(text))
  }

  /** Resolves to the packet of a sealed frame, unless that is dropped. */
  async tryOpen(bytes: Uint8Array): Promise<Uint8Array | undefined> {
    const frame = t.tryDecode(LINK_FRAME, bytes)
    const opened = frame?.kind === 'sealed' ? await this.keys.open(frame) : 'malformed'

    return typeof opened === 'string' ? void this.drops.push(opened) : opened.packet
  }

  /** Receives a card or a key, and resolves to the replies. */
  async receive(bytes: Uint8Array): Promise<readonly Uint8Array[]> {
    const frame = t.tryDecode(LINK_FRAME, bytes)
    this.frames.push(bytes)

    const step =
      frame?.kind === 'card'
        ? await this.keys.receiveCard(frame)
        : frame?.kind === 'key'
          ? await this.keys.receiveKey(frame)
          : 'malformed'

    if (typeof step !== 'string') {
      return step.replies
    }

    this.drops.push(step)
    return []
  }
}

/** `first` asks for what it lacks, and both then answer each other until nothing is left to say. */
export async function exchange(first: KeyedLink, second: KeyedLink): Promise<void> {
  const inFlight = [{ to: second, frame: await first.keys.request() }]

  for (const { to, frame } of inFlight) {
    for (const reply of await to.receive(frame)) {
      inFlight.push({ to: to === first ? second : first, frame: reply })
    }
  }
}
