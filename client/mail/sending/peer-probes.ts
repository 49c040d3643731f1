// Asks each connected tab of a peer once, before our first message, whether it runs mail.
// ../router.ts gives the answer. Messages to a tab that does not can take the link.
//
// A removed device still has its user's key, and could claim to lack mail in order to get that
// user's messages. Where users log in, the leader must therefore confirm such a claim.

import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { MAIL_PEERS_MAX } from '../../../protocol/mail/limits.ts'
import { encodeProbe, tryDecodeProbe } from '../../../protocol/mail/probe.ts'
import type { Endpoint } from '../../host/index.ts'
import type { TabContext } from '../context.ts'
import type { PeerTab } from '../tabs/messages.ts'

/** How long messages wait for a tab's answer, before they go to the outbox. */
const ANSWER_WAIT_MS = 2_000

interface Probe {
  readonly tab: PeerTab
  state: 'asked' | 'hasMail' | 'claimsNoMail' | 'lacksMail'
  readonly decided: PromiseWithResolvers<void>
  readonly decidedOrTimeout: Promise<void>
}

export class PeerProbes {
  readonly #context: TabContext
  readonly #onLacksMail: (peer: PeerId) => void
  readonly #probes = new BoundedMap<string, Probe>(MAIL_PEERS_MAX)

  constructor(context: TabContext, onLacksMail: (peer: PeerId) => void) {
    const { host } = context
    this.#context = context
    this.#onLacksMail = onLacksMail

    host.peers.onAbsent((from) => this.#onAbsent(from))
    host.peers.onMessage((from, bytes) => {
      const probe = this.#find(from)
      if (probe?.state === 'asked' && tryDecodeProbe(bytes) === 'answer') {
        probe.state = 'hasMail'
        probe.decided.resolve()
      }
    })
  }

  /** Resolves when we know whether the endpoint runs mail, or it has had enough time to say so. */
  ask(endpoint: Endpoint): Promise<void> {
    return (this.#find(endpoint) ?? this.#start(endpoint)).decidedOrTimeout
  }

  lacksMail(endpoint: Endpoint): boolean {
    return this.#find(endpoint)?.state === 'lacksMail'
  }

  /** Accepts a tab's claim that it does not run mail. */
  confirm(tab: PeerTab): void {
    const probe = this.#probes.get(tabKey(tab))
    if (probe?.state === 'claimsNoMail') {
      probe.state = 'lacksMail'
      probe.decided.resolve()
      this.#onLacksMail(tab.peer)
    }
  }

  reportToNewLeader(): void {
    for (const { tab, state } of this.#probes.values()) {
      if (state === 'claimsNoMail') {
        this.#context.toLeader({ kind: 'checkNoMailClaim', tab })
      }
    }
  }

  #start(endpoint: Endpoint): Probe {
    const tab = describeTab(endpoint)
    const decided = Promise.withResolvers<void>()
    const decidedOrTimeout = withDeadline(decided.promise, ANSWER_WAIT_MS, () => {})
    const probe: Probe = { tab, state: 'asked', decided, decidedOrTimeout }
    this.#probes.set(tabKey(tab), probe)

    // If the link fails, the waiting messages are mailed, and the next one asks again.
    const options = { priority: 'critical', waitsForKeys: true, wantsAbsenceNotice: true } as const
    this.#context.host.peers.send(endpoint, encodeProbe('question'), options).catch(() => {
      this.#probes.delete(tabKey(tab))
      decided.resolve()
    })

    return probe
  }

  #onAbsent(from: Endpoint): void {
    const probe = this.#find(from)
    if (probe?.state !== 'asked') {
      return
    }

    probe.state = 'claimsNoMail'

    if (this.#context.host.edge.checksAccess) {
      this.#context.toLeader({ kind: 'checkNoMailClaim', tab: probe.tab })
    } else {
      this.confirm(probe.tab)
    }
  }

  #find(endpoint: Endpoint): Probe | undefined {
    return this.#probes.get(tabKey(describeTab(endpoint)))
  }
}

function describeTab({ id, connectionId, access }: Endpoint): PeerTab {
  return { peer: id, connectionId, userId: access?.userId }
}

/** A tab that comes back with another login is asked and checked again. */
function tabKey({ peer, connectionId, userId }: PeerTab): string {
  return JSON.stringify([peer, connectionId, userId])
}
