// Tells the application's server that a room's document has changed, if DOCUMENT_WEBHOOK_URL is
// set. protocol/features/documents/webhook-schedule.ts decides when, and the object's alarm makes
// the calls.
//
// The room comes from the object's name, which the Worker has built from the room that it checked
// the caller's access to. No frame can change it.

import { isServerUser } from '../../../protocol/core/access/server-user.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { SECOND_MS } from '../../../protocol/core/base/units.ts'
import type { Payments } from '../../../protocol/core/edge/allowance/payments.ts'
import type { DocumentAcl } from '../../../protocol/features/documents/acl.ts'
import {
  type DocumentChange,
  SIGNATURE_HEADER,
  signWebhook,
} from '../../../protocol/features/documents/crypto/webhook.ts'
import type { LogEntry } from '../../../protocol/features/documents/entry.ts'
import {
  type Change,
  type WebhookEffect,
  type WebhookInput,
  WebhookSchedule,
  type WebhookState,
} from '../../../protocol/features/documents/webhook-schedule.ts'
import type { Alarm } from '../../core/alarm.ts'
import { logFailure } from '../../core/log-failure.ts'
import { subtle } from '../../core/native-suite.ts'
import { postJson } from '../../core/post-json.ts'
import type { LogClient } from './log-client.ts'
import { parseLogName } from './log-name.ts'

const STATE_KEY = 'webhook'
/** A call that takes longer has failed. The object cannot hibernate while it waits. */
const CALL_TIMEOUT_MS = 30 * SECOND_MS
/** A call saves the state twice, and sets the alarm. */
const CALL_COST = { rows: 3, bytes: 0 }
const PROBLEM = 'a change could not be reported to DOCUMENT_WEBHOOK_URL'

export interface WebhookSettings {
  readonly DOCUMENT_WEBHOOK_URL?: string
  readonly TOKEN_SECRET?: string
}

interface Options extends Pick<DocumentChange, 'network' | 'room'> {
  readonly ctx: DurableObjectState
  readonly alarm: Alarm
  readonly payments: Payments
  readonly url: string
  readonly secret: string | undefined
}

/** Returns undefined if the edge has no webhook, or if this document belongs to no room. */
export function createChangeWebhook(
  ctx: DurableObjectState,
  { DOCUMENT_WEBHOOK_URL: url, TOKEN_SECRET: secret }: WebhookSettings,
  parts: Pick<Options, 'alarm' | 'payments'>,
): ChangeWebhook | undefined {
  const { network, room } = parseLogName(ctx)
  return url && room ? new ChangeWebhook({ ...parts, ctx, url, secret, network, room }) : undefined
}

class ChangeWebhook {
  readonly #options: Options
  #schedule: WebhookSchedule
  #savedState: WebhookState | undefined

  constructor(options: Options) {
    this.#options = options
    this.#savedState = options.ctx.storage.kv.get(STATE_KEY)
    this.#schedule = new WebhookSchedule(this.#savedState)
  }

  /** Call this as soon as an entry is stored, so that both writes are committed together. */
  recordEntry(client: LogClient, entry: LogEntry, acl: DocumentAcl): void {
    const change = describeChange(client, entry, acl)
    if (change !== undefined) {
      this.#record(client, change)
    }
  }

  /** Like `recordEntry`, and with the same rule for which documents the server can open. */
  recordPost(client: LogClient, feed: string, acl: DocumentAcl): void {
    const isByServer = isServerUser(client.sender())
    if (isByServer || acl.slots[client.record.slot as number]?.isGroup) {
      this.#record(client, { isByServer, isDeleted: false, feeds: [feed] })
    }
  }

  #record(client: LogClient, change: Change): void {
    const { ctx, payments, secret } = this.#options
    if (!secret) {
      logFailure(PROBLEM, 'the edge has no TOKEN_SECRET to sign it with')
      return
    }

    // The writer pays afterwards, because a stored edit must be reported whatever the allowance
    // says.
    const effects = this.#dispatch({ kind: 'changed', change })
    if (effects.length > 0) {
      ctx.waitUntil(payments.tryToPay(client.payer(), CALL_COST))
    }
  }

  /** Call this whenever the alarm fires. It sets the alarm again if that is needed. */
  async callIfDue(): Promise<void> {
    const { network, room } = this.#options
    const schedule = this.#schedule
    const call = this.#dispatch({ kind: 'wake' }).find((effect) => effect.kind === 'call')
    if (call === undefined) {
      return
    }

    try {
      await this.#post({ room, network, ...call.change })
    } catch (error) {
      logFailure(PROBLEM, `${error} (room ${network}/${room}, will be retried)`)
      this.#dispatch({ kind: 'failed' })
      return
    }

    // A schedule that was reloaded meanwhile cannot tell which changes this call has covered.
    this.#dispatch({ kind: this.#schedule === schedule ? 'delivered' : 'failed' })
  }

  /**
   * Call this whenever the document is used. The alarm is lost if Cloudflare's own retries of it
   * all fail, or if it fires while the edge has no webhook.
   */
  ensureAlarm(): void {
    const { wakeAtMs } = this.#schedule
    this.#options.alarm.noLaterThan(wakeAtMs && Math.max(wakeAtMs, Date.now()))
  }

  /** Saves the schedule's state and sets the alarm for it. The caller performs any `call`. */
  #dispatch(input: WebhookInput): readonly WebhookEffect[] {
    const effects = this.#schedule.receive(input, Date.now())
    for (const effect of effects) {
      if (effect.kind === 'save') {
        this.#save(effect.state)
      }
    }

    this.ensureAlarm()
    return effects
  }

  /** After a refused write, the schedule must not believe that it has recorded the change. */
  #save(state: WebhookState): void {
    try {
      this.#options.ctx.storage.kv.put(STATE_KEY, state)
      this.#savedState = state
    } catch (error) {
      this.#schedule = new WebhookSchedule(this.#savedState)
      throw error
    }
  }

  async #post(change: DocumentChange): Promise<void> {
    const { url, secret = '' } = this.#options
    const body = utf8(JSON.stringify(change))
    const signature = await signWebhook(subtle, { secret, body, nowMs: Date.now() })

    await postJson(url, change, CALL_TIMEOUT_MS, { [SIGNATURE_HEADER]: signature })
  }
}

/**
 * Returns undefined if the server need not hear of this entry. It can open only the documents that
 * it has created, in which users write through a group's slot. A room with a password has a
 * document without groups.
 *
 * A modified client can make up a document with groups, in a room in which it may write. So we
 * believe a deletion, or that an edit is the server's, only if it comes from the server's socket.
 */
function describeChange(
  client: LogClient,
  { kind, signer }: LogEntry,
  acl: DocumentAcl,
): Change | undefined {
  const isByServer = isServerUser(client.sender())
  const isEdit = kind === 'edit' || kind === 'largeEdit'

  // The server's own checkpoints change nothing, but a user's can replace the content.
  const isChange = isByServer
    ? isEdit || kind === 'delete' || kind === 'undelete'
    : (isEdit || kind === 'checkpoint') && acl.slots[signer]?.isGroup

  return isChange ? { isByServer, isDeleted: kind === 'delete' } : undefined
}
