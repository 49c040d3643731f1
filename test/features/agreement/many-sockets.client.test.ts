// Tests that the agreement log can send the largest certificate to so many sockets that the copies
// would not all fit in memory at once.

import { expect, it, onTestFinished } from 'vitest'
import type { FeatureSocket } from '../../../client/core/edge/feature-socket.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { tryDecode } from '../../../protocol/core/base/formats/basic-codecs.ts'
import { roomObjectName } from '../../../protocol/core/base/names.ts'
import { roomHash, signProposal } from '../../../protocol/features/agreement/crypto/signatures.ts'
import { encodeMessage } from '../../../protocol/features/agreement/crypto/wire.ts'
import { EDGE_FRAME } from '../../../protocol/features/agreement/edge-frames.ts'
import { Epoch } from '../../../protocol/features/agreement/epoch.ts'
import {
  AGREEMENT_PING_MS,
  AGREEMENT_UNREAD_BYTES_MAX,
  PEER_SOCKETS_MAX,
  VALIDATORS_MAX,
} from '../../../protocol/features/agreement/limits.ts'
import { sortPeers } from '../../../protocol/features/agreement/peer-order.ts'
import { NO_STATE } from '../../../protocol/features/agreement/types.ts'
import { openClient } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { certify, realId, realProposal } from './signed-history.ts'

const SOCKETS = 400
const SLOWLY = { timeout: 60_000 }

/** Founds an agreement with the most validators allowed, and certifies its first decision. */
async function largestCertificate(
  { suite, self }: ReturnType<typeof getFeatureHost>,
  edgeKey: string,
) {
  const members = sortPeers(
    await Promise.all(Array.from({ length: VALIDATORS_MAX }, (_, at) => realId(`${at}`))),
  )
  const agreement = await roomHash(suite.hash, roomObjectName(self.network, 'hall'))
  const draft = {
    agreement,
    timeMs: 0,
    seen: 0,
    key: 'founding',
    value: [edgeKey, ...members],
  }

  const founding = await signProposal(suite.hash, self.key, draft)
  const epoch = new Epoch(founding)
  const proposal = await realProposal(founding.id, {
    proposer: '0',
    key: 'colour',
    value: 'red',
    seen: 0,
  })

  const header = { phase: 'commit', number: 1, round: 0, state: NO_STATE } as const
  const certificate = encodeMessage(
    await certify(epoch, header, proposal, members.slice(0, epoch.quorum)),
  )

  return { founding, certificate }
}

it('sends a certificate of 233 kB to 400 sockets without closing any of them', {
  timeout: 180_000,
}, async () => {
  const edge = await LocalEdge.start({ vars: { AGREEMENT_ROOMS: 'hall' } })
  const sockets: FeatureSocket[] = []
  onTestFinished(async () => {
    for (const socket of sockets) {
      socket.close()
    }

    await edge.stop()
  })

  const seen = { edgeKey: '', welcomes: 0, bytes: 0, lost: 0 }
  const open = async () => {
    const host = getFeatureHost(await openClient(edge.url), 'agreement')
    for (let tab = 0; tab < PEER_SOCKETS_MAX; tab++) {
      const socket = host.edge.createSocket({
        path: 'v1/agreements/hall',
        room: 'hall',
        onMessage(bytes) {
          const frame = tryDecode(EDGE_FRAME, bytes)
          if (frame?.kind === 'batch') {
            for (const { length } of frame.messages) {
              seen.bytes += length
            }
          }

          if (frame?.kind !== 'welcome') {
            return
          }

          socket.markAccepted(AGREEMENT_PING_MS, frame.pass)
          Object.assign(seen, { edgeKey: frame.edge, welcomes: seen.welcomes + 1 })
        },
        onLost: () => seen.lost++,
        onEnd: () => seen.lost++,
      })

      socket.start()
      sockets.push(socket)
    }

    await expect.poll(() => seen.welcomes, { ...SLOWLY, interval: 10 }).toBe(sockets.length)
    return host
  }

  const founder = await open()
  while (sockets.length < SOCKETS) {
    await open()
  }

  const { founding, certificate } = await largestCertificate(founder, seen.edgeKey)
  expect(SOCKETS * certificate.length).toBeGreaterThan(AGREEMENT_UNREAD_BYTES_MAX)
  sockets[0]?.send(encodeMessage({ kind: 'proposal', proposal: founding }))
  sockets[0]?.send(certificate)

  await expect
    .poll(() => seen.lost > 0 || seen.bytes === SOCKETS * certificate.length, SLOWLY)
    .toBe(true)
  expect(seen.lost).toBe(0)

  // All peers request the certificate again at once, as they would after a restart.
  for (const socket of sockets) {
    socket.send(encodeMessage({ kind: 'sync', number: 1, continuesSnapshot: false }))
  }

  await expect
    .poll(() => seen.lost > 0 || seen.bytes >= 2 * SOCKETS * certificate.length, SLOWLY)
    .toBe(true)
  expect(seen.lost).toBe(0)
})
