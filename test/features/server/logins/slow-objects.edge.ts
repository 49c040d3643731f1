// The edge for slow-objects.client.test.ts. The room `acme/slow` is late with its answer to a
// revocation, and `acme/broken` fails instead.

import { SignalingRoom as ProductRoom } from '../../../../durable-objects/rooms/signaling-room.ts'
import type { RevokedUser } from '../../../../protocol/core/access/revocation.ts'
import { sleep } from '../../../../protocol/core/base/promises.ts'
import { CALL_TIMEOUT_MS } from '../../../../protocol/core/edge/circuit-breaker/circuit-breaker.ts'

export { default } from '../../../../workers/index.ts'

/** This is longer than the Worker waits for an ordinary call. */
const DELAY_MS = CALL_TIMEOUT_MS + 1_000

export class SignalingRoom extends ProductRoom {
  override recheckSockets(user: RevokedUser): boolean {
    if (this.name.endsWith('acme/broken')) {
      throw new Error('the test has broken this room')
    }

    if (this.name.endsWith('acme/slow')) {
      // The caller gets a promise from any remote call, so it cannot tell the difference.
      return sleep(DELAY_MS).then(() => super.recheckSockets(user)) as never
    }

    return super.recheckSockets(user)
  }
}
