// The edge, with two routes for erase-user.client.test.ts. /mailbox-rows counts what an identity's
// mailboxes store, and /fail-once makes the next erasure of its first mailbox fail.

import { RelayMailbox as ProductMailbox } from '../../../../durable-objects/mail/index.ts'
import { DEFAULT_NETWORK } from '../../../../protocol/core/base/names.ts'
import type { PeerId } from '../../../../protocol/core/identity/peer-id.ts'
import { MAIL_DEVICES_MAX } from '../../../../protocol/mail/limits.ts'
import { mailboxObjectName } from '../../../../protocol/mail/mailbox/object-name.ts'
import edge from '../../../../workers/index.ts'

export class RelayMailbox extends ProductMailbox {
  #shouldFail = false

  failOnce(): void {
    this.#shouldFail = true
  }

  override async erase(): Promise<void> {
    if (this.#shouldFail) {
      this.#shouldFail = false
      throw new Error('the test has made this erasure fail')
    }

    await super.erase()
  }

  /** Counts the key-value rows, which include one for the tables if those exist. */
  countRows(): number {
    return [...this.ctx.storage.kv.list()].length
  }
}

interface Env {
  readonly MAILBOXES: DurableObjectNamespace<RelayMailbox>
}

export default {
  async fetch(request: Request, env: Env, context: ExecutionContext): Promise<Response> {
    const { pathname, searchParams } = new URL(request.url)
    const owner = searchParams.get('id') as PeerId
    const mailbox = (slot: number) =>
      env.MAILBOXES.getByName(mailboxObjectName(DEFAULT_NETWORK, owner, slot))

    if (pathname === '/fail-once') {
      await mailbox(0).failOnce()
      return new Response()
    }

    if (pathname === '/mailbox-rows') {
      const counting = Array.from({ length: MAIL_DEVICES_MAX }, (_, slot) =>
        mailbox(slot).countRows(),
      )
      return Response.json((await Promise.all(counting)).reduce((sum, count) => sum + count))
    }

    return edge.fetch(request, env as never, context)
  },
}
