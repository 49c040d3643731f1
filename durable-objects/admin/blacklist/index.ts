// The blacklist in Durable Objects: the service that stores it, and its enforcement on sockets.

import type { ObjectFeature } from '../../core/feature.ts'
import { BlacklistAdmission } from './admission.ts'
import { Blacklist } from './blacklist.ts'

export const blacklist: ObjectFeature = {
  name: 'blacklist',
  services: { blacklist: Blacklist },
  admit: (object) => new BlacklistAdmission(object),
  // The Worker calls the rooms of a peer that an administrator has just banned.
  observeRoom: (room) => ({ observe() {}, call: () => void new BlacklistAdmission(room).refresh() }),
}
