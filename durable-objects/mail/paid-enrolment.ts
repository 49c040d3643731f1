// Decides what it costs to add a device to an identity's list of devices, or to update its entry,
// and what happens if the *payer* (an address or a user) cannot afford that.

import type { Budget } from '../../protocol/core/edge/budget/budget.ts'
import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import { NEW_DEVICE_COST, ownerCost } from '../../protocol/mail/cost.ts'
import type { DeviceRequest, Enrolment } from '../../protocol/mail/mailbox/device-roster.ts'
import type { DeviceRegistry } from './device-registry.ts'

/** Updating a device's entry writes one row. */
const UPDATE_COST = ownerCost(1)

interface EnrolmentParts {
  readonly registry: DeviceRegistry
  readonly budget: Budget
  /** Creates the mailbox that holds the list, if it does not exist yet. */
  ensureMailboxExists(): Promise<void>
}

/** Enrols a device, or updates when it was last seen. Rejects if a new one cannot be paid for. */
export async function payAndEnrol(
  { registry, budget, ensureMailboxExists }: EnrolmentParts,
  request: DeviceRequest,
  payer: Payer,
): Promise<Enrolment> {
  // We work out the result first, without writing, so that a refusal creates and costs nothing.
  const preview = registry.preview(request)
  if (preview.kind === 'refused') {
    return preview
  }

  await ensureMailboxExists()

  // The price of the mailbox includes its first device, which saves a first login one call.
  if (registry.roster.devices.length === 0) {
    return registry.enrol(request)
  }

  const isNewDevice = preview.kind !== 'known'
  if (isNewDevice) {
    await budget.pay(payer, NEW_DEVICE_COST)
    return registry.enrol(request)
  }

  const storedDevice = registry.roster.devices[preview.slot]
  const hasNewLogin = storedDevice?.loggedInAtMs !== request.loggedInAtMs
  const isUpdatePaid = preview.needsWrite && (await budget.tryToPay(payer, UPDATE_COST))

  // Removing a device ends the login that its entry records. The entry must therefore always have
  // the current login, even if the payer cannot afford the update.
  if (isUpdatePaid || hasNewLogin) {
    return registry.enrol(request)
  }

  // A known device must always be able to read its mail. So it keeps its slot, and if the budget is
  // used up, we only skip the update of its last-seen time.
  return preview
}
