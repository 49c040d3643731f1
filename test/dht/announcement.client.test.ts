// Tests that the client adds its node id and its edge URLs to the application's announcement if
// they fit within the size limit.

import { describe, expect, it, vi } from 'vitest'
import { encodeOwnAnnouncement } from '../../client/dht/announcements.ts'
import { ownEdges } from '../../client/dht/index.ts'
import { type EdgeAccess, getEdges } from '../../client/host/index.ts'
import { DHT_ANNOUNCEMENT_BYTES_MAX } from '../../protocol/dht/limits.ts'
import { tryDecodeAnnouncement } from '../../protocol/dht/records/announcement.ts'
import { stubHost } from '../support/clients/stub-host.ts'

const SAID = { addresses: [], capabilities: [], rooms: [], mailbox: false, region: '' }
const OURS = {
  node: { era: 2_976, proofOfWork: Uint8Array.of(1, 2, 3, 4) },
  edges: ['https://a.example/'],
}

/** Returns an announcement that is about `bytes` below the size limit. */
function leaving(bytes: number) {
  const long = 'x'.repeat(200)
  const addresses = Array.from({ length: 8 }, () => long)
  const rooms = Array.from({ length: 8 }, () => '')
  const size = () =>
    encodeOwnAnnouncement({ ...SAID, addresses, rooms: rooms.filter(Boolean) }).length
  for (let at = 0; DHT_ANNOUNCEMENT_BYTES_MAX - size() > bytes && at < rooms.length; at++) {
    rooms[at] = 'r'.repeat(
      Math.max(1, Math.min(60, DHT_ANNOUNCEMENT_BYTES_MAX - size() - bytes - 3)),
    )
  }

  return { ...SAID, addresses, rooms: rooms.filter(Boolean) }
}

describe("the client's announcement", () => {
  it("includes the client's node id and edge URLs if they fit within the size limit", () => {
    expect(tryDecodeAnnouncement(encodeOwnAnnouncement(SAID, OURS))).toEqual({ ...SAID, ...OURS })
    for (const [room, parts] of [
      [200, ['edges', 'node']],
      [70, ['node']],
      [40, ['edges']],
      [10, []],
    ] as const) {
      const said = leaving(room)
      const read = tryDecodeAnnouncement(encodeOwnAnnouncement(said, OURS))
      expect(read, String(room)).toMatchObject(said)
      expect(
        Object.keys(read ?? {})
          .filter((key) => !(key in SAID))
          .sort(),
        String(room),
      ).toEqual(parts)
    }
  })
})

describe('edges in an announcement', () => {
  it('include the current edge and the configured ones, except for URLs with a path', async () => {
    const at = (url: string) => ({ url: new URL(url) }) as EdgeAccess
    const of = async (used: string, ...configured: string[]) => {
      const host = await stubHost({ edge: at(used) })
      vi.spyOn(getEdges(host), 'configured', 'get').mockReturnValue(configured.map(at))
      return ownEdges(host)
    }

    expect(await of('https://used/', 'https://named/', 'https://x/below/')).toEqual([
      'https://used/',
      'https://named/',
    ])
    expect(await of('https://used/below/')).toEqual([])
  })
})
