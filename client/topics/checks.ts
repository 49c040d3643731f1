// Runs the checks that a topic's gossip machine asks for, because a machine cannot await
// cryptography. subscription.ts passes each check here, and the result goes back to the machine as
// an input. Checks run one at a time, so that messages stay in order.

import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type {
  GossipInput,
  PermitCheck,
  SignatureCheck,
} from '../../protocol/topics/gossip/types.ts'
import type { CheckResult, TopicCodec } from './codec.ts'

interface CheckPorts {
  readonly codec: TopicCodec
  /** Returns true if the machine needs no further copy of this message. */
  hasSeen(messageId: string): boolean
  dispatch(input: GossipInput): void
  reportFailure(error: unknown): void
}

export class CheckQueue {
  readonly #ports: CheckPorts
  readonly #queue = new SerialQueue()

  constructor(ports: CheckPorts) {
    this.#ports = ports
  }

  add(check: SignatureCheck | PermitCheck): void {
    void this.#queue.run(() =>
      check.kind === 'checkPermit' ? this.#checkPermit(check) : this.#checkSignature(check),
    )
  }

  /** Verifies a linked peer's proof that the edge lets it read the topic. */
  async #checkPermit(check: PermitCheck): Promise<void> {
    const { codec, dispatch } = this.#ports
    const holder = { peer: check.peer, connectionId: check.from }

    const isValid = await codec.checkPermit(holder, check.permit)
    dispatch({ kind: 'permitChecked', check, isValid })
  }

  /** Verifies a certificate or a message, unless another copy was verified while it waited. */
  async #checkSignature(check: SignatureCheck): Promise<void> {
    const { hasSeen, dispatch } = this.#ports
    if (check.kind === 'checkMessage' && hasSeen(check.message.id)) {
      return dispatch({ kind: 'checked', check, verdict: 'duplicate' })
    }

    const result = await this.#verify(check)
    dispatch({ kind: 'checked', check, ...result })
  }

  async #verify(check: SignatureCheck): Promise<CheckResult> {
    const { codec, reportFailure } = this.#ports

    try {
      return check.kind === 'checkCertificate'
        ? await codec.checkCertificate(check.certificate)
        : await codec.checkMessage(check.certificate, check.message)
    } catch (error) {
      reportFailure(error)
      return { verdict: 'unacceptable' }
    }
  }
}
