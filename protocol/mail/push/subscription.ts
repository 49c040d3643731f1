// The subscription that a mailbox stores to wake its owner's device. A push has no content, so the device's encryption keys are not needed.

export interface Subscription {
  /** The address at the push service. */
  readonly endpoint: string
  /** The origin of the edge. Push services want to know whom to contact. */
  readonly contact: string
}
