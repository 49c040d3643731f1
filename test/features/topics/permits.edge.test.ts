// On a closed edge, a topic's relay gives each subscriber a *permit*, without which the other
// subscribers forward nothing to it. This tests who gets one.

import { env } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import { createToken } from '../../../client/core/login/create-token.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { decodeFrames } from '../../../protocol/features/topics/frames.ts'
import { directoryShard } from '../../../protocol/features/users/shards.ts'
import { joinSubprotocols } from '../../../protocol/rooms/upgrade-headers.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../support/clients/passes.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { createJoinFrame, newPeer, upgrade } from '../../support/edge/socket.ts'

/** Opens a socket. Returns a live record of the kinds of its frames, and of why it was closed. */
async function subscribe(peer: Uint8Array, token: string) {
  const credentials = `${await passFor(peer)}.${toBase64url(utf8(token))}`
  const subprotocols = joinSubprotocols(createJoinFrame(peer), credentials)
  const socket = (await upgrade('/v1/topics/plans', subprotocols)).webSocket as WebSocket
  const seen = { kinds: [] as string[], closeReason: '' }

  socket.binaryType = 'arraybuffer'
  socket.addEventListener('message', ({ data }) => {
    // Text frames only say when to renew the lease.
    if (typeof data !== 'string') {
      const frames = decodeFrames(new Uint8Array(data), 'relay') ?? []
      seen.kinds.push(...frames.map(({ kind }) => kind))
    }
  })
  socket.addEventListener('close', ({ reason }) => {
    seen.closeReason = reason
  })
  socket.accept()

  return seen
}

it('gives no permit for a revoked token that a Worker with an outdated cache has admitted', () =>
  deployedWith({ TOKEN_SECRET }, async () => {
    const peer = newPeer()
    const token = await createToken(TOKEN_SECRET, { userId: 'ada' })
    const before = await subscribe(peer, token)
    await expect.poll(() => before.kinds).toContain('permit')

    // We revoke the token in the directory itself, so that the Worker's cache does not learn of it.
    const shard = directoryShard(env as unknown as ServiceEnv, 'default', 'ada')
    await shard.revokeTokens('ada', Date.now() + 60_000, { isKeyExposed: false })

    const after = await subscribe(peer, token)
    await expect.poll(() => after.closeReason).toContain('token-expired')
    expect(after.kinds).toContain('welcome')
    expect(after.kinds).not.toContain('permit')
  }))
