// Sends the messages of one sequence (sequence.ts) to the recipient's devices, in batches. Each
// batch is one *put*, a request that stores it in a device's mailbox. We make no puts while our
// list of the devices is *stale*, which means that we suspect it to be wrong.
//
// A name that ends in `Through` is the number of the last message that it covers.

import type { Priority } from '../../core/base/priority-queue.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import type { DeviceProgress } from './device-progress.ts'
import type { PendingMessages } from './pending-messages.ts'
import type { RecipientDevices } from './recipient-devices.ts'
import {
  type BatchLimits,
  PROBE_BATCH,
  PUT_BATCH,
  type SelectedMessage,
  selectMessages,
} from './selection.ts'
import type { Batch, OutboxEffect } from './types.ts'

interface BatchSenderPorts {
  readonly sequenceId: string
  readonly to: PeerId
  readonly priority: Priority
  /** Converts a monotonic time to a wall-clock time. */
  toDateMs(nowMs: number): number
  emit(effect: OutboxEffect): void
  /** Returns false if too many requests are in flight. */
  tryToStartRequest(): boolean
  /** Stores the sequence's record. */
  save(): void
}

export class BatchSender {
  readonly #messages: PendingMessages
  readonly #devices: RecipientDevices
  readonly #ports: BatchSenderPorts

  constructor(messages: PendingMessages, devices: RecipientDevices, ports: BatchSenderPorts) {
    this.#messages = messages
    this.#devices = devices
    this.#ports = ports
  }

  /** Starts the transmissions that are due. */
  sendToDevices(nowMs: number, dateMs: number): void {
    for (const device of this.#devices.all) {
      device.resendIfDue(dateMs)

      if (device.mailbox.isReadyForPut(nowMs) && !this.#devices.list.isStale) {
        this.#put(device, nowMs)
      }
    }
  }

  #put(device: DeviceProgress, nowMs: number): void {
    const { mailbox } = device
    const limits = mailbox.hasLastPutFailed ? PROBE_BATCH : PUT_BATCH
    const selected = this.#select(device, limits, nowMs)
    const lastInBatch = selected.at(-1)?.message.number
    if (lastInBatch === undefined) {
      return
    }

    if (mailbox.needsPermit && !this.#tryTakePermit(device, nowMs)) {
      return
    }

    if (this.#ports.tryToStartRequest()) {
      const newestAtStart = this.#messages.newestNumber
      mailbox.onPutStarted({ carriesThrough: lastInBatch, newestAtStart })
      this.#ports.emit({ kind: 'put', batch: this.#prepareBatch(device, selected, lastInBatch) })
    }
  }

  /**
   * A mailbox that is new, or that we fill again, must be sent all unacknowledged messages. That is
   * costly, so it takes a *permit* from a rate limit. Returns false if we have to wait for one.
   */
  #tryTakePermit(device: DeviceProgress, nowMs: number): boolean {
    const backlog = [...this.#messages].filter(
      ({ number, hasPlaintext }) => hasPlaintext && number > device.acknowledgedThrough,
    )
    const permit = this.#devices.resendLimit.take(backlog, nowMs)
    device.mailbox.onPermitAnswer(permit, nowMs)

    return permit.ok
  }

  #select(device: DeviceProgress, limits: BatchLimits, nowMs: number) {
    return selectMessages(this.#messages, {
      acknowledgedThrough: device.acknowledgedThrough,
      devicesCheckedThrough: this.#devices.list.record.listedThrough,
      isForNextLogin: this.#devices.isNextLoginPlaceholder(device),
      afterNumber: device.reachedThrough,
      limits,
      nowDateMs: this.#ports.toDateMs(nowMs),
    })
  }

  #prepareBatch(
    device: DeviceProgress,
    selected: readonly SelectedMessage[],
    lastInBatch: number,
  ): Batch {
    const { sequenceId, to, priority } = this.#ports
    const { ackKeys, list } = this.#devices
    const oldestNumber = this.#messages.oldest?.number ?? 0
    const ackKey = ackKeys.issue(device.id, { oldestNumber, sendingThrough: lastInBatch })
    this.#ports.save()

    const headers = selected.map(({ message: { id, number, expiresAtMs }, predecessors }) => {
      return { id, sequenceId, priority, number, oldestNumber, expiresAtMs, predecessors, ackKey }
    })
    const { listVersion } = list.record

    return { to, device: device.id, sequenceId, listVersion, headers }
  }
}
