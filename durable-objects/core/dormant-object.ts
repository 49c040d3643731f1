// Stands in for the class of an optional feature that the Worker has not enabled. Cloudflare
// refuses a deploy that drops a class, so every edge exports and binds all of them.

import { DurableObject } from 'cloudflare:workers'
import { DAY_MS } from '../../protocol/core/base/units.ts'

/** The wait is long, because each alarm is billed. */
const ALARM_DELAY_MS = 7 * DAY_MS

/**
 * Only leftovers can wake this object: a socket, an alarm, or the revocation of a user who once had
 * a socket here. It keeps its data and its alarm for the day when the feature is enabled again.
 */
export class DormantObject extends DurableObject {
  override webSocketMessage(socket: WebSocket): void {
    this.webSocketClose(socket)
  }

  override webSocketClose(socket: WebSocket): void {
    socket.close(1001, 'this feature has been disabled')
  }

  hasSocketsOf(): boolean {
    return false
  }

  recheckSockets(): boolean {
    return false
  }

  override alarm(): Promise<void> {
    return this.ctx.storage.setAlarm(Date.now() + ALARM_DELAY_MS)
  }
}
