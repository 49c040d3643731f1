// Several tabs can have one identity open. When one of them replaces or deletes it, the others
// learn of that through a broadcast channel, and close their clients.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { openTabChannel } from '../base/platform.ts'
import type { Database, Device } from './database/database.ts'

/** A message is the identity's new id, or this if it has been deleted. */
const DELETED = ''

const openIdentityChannel = (device: Device, name: string) =>
  openTabChannel(`waypost identity ${name} ${device.where}`)

/** Tells the identity's clients in all tabs (in Node: in this process) that it now has this id. */
export function announceNewId(device: Device, name: string, id: string): void {
  const channel = openIdentityChannel(device, name)
  channel?.postMessage(id)
  channel?.close()
}

export function announceDeletion(device: Device, name: string): void {
  announceNewId(device, name, DELETED)
}

/**
 * Watches for the identity to be replaced, deleted, evicted or upgraded. `ended` then resolves to
 * the error with which the clients with this id must close.
 */
export function watchIdentityEnd(device: Device, database: Database, name: string, id: string) {
  const channel = openIdentityChannel(device, name)

  // In Node, the channel must not keep the process alive.
  const nodeChannel = channel as { unref?: () => void } | undefined
  nodeChannel?.unref?.()

  const ended = new Promise<WaypostError>((resolve) => {
    if (channel !== undefined) {
      channel.onmessage = ({ data: currentId }) => {
        if (currentId !== id) {
          resolve(currentId === DELETED ? signedOutError() : replacedError())
        }
      }
    }

    database.onUnusable = resolve
  })

  const stop = () => {
    channel?.close()
    delete database.onUnusable
  }

  return { ended, stop }
}

export const signedOutError = () =>
  new WaypostError('signed-out', 'the user has signed out', { hint: 'Show your sign-in page.' })

export const replacedError = () =>
  identityError('identity-replaced', 'this identity has been replaced')
