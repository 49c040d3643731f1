// Puts the sockets of an application's `partyserver` classes under the edge's limits. It changes the classes in place, so that the
// application exports them as before. The objects run the same script as the Worker, and so see the change.

import type { ObjectFeature } from '../../core/feature.ts'
import { guardParty, type PartyClass } from './party-guard.ts'

export const parties: ObjectFeature = {
  name: 'parties',
  configure(classes) {
    for (const [binding, each] of Object.entries(classes as Readonly<Record<string, PartyClass>>)) {
      if (typeof each?.prototype?.getConnections !== 'function')
        throw new TypeError(`edge: parties.${binding} must be a class that extends Server of partyserver`)
      guardParty(each)
    }
  },
}
