// Closes the rooms and documents (*handles*) of unmounted components after a short delay, and lets
// a component that opens one in the meantime wait for that.

import { sleep } from '../../protocol/core/base/promises.ts'
import type { Handle } from '../core/index.ts'

/** The handles of unmounted components that have not finished closing. */
const closingHandles = new Set<Promise<unknown>>()

/**
 * Closes the handle in a later task rather than at once. If the next page of the app uses the same
 * room, it then opens its handle first, and peers do not see us leave and join again.
 */
export function closeSoon(handlePromise: Promise<Pick<Handle, 'close'>>): void {
  const close = async (handle: Pick<Handle, 'close'>) => {
    const closed = sleep(0).then(() => handle.close())
    closingHandles.add(closed)

    // biome-ignore lint/suspicious/noConsole: no component is left to show that edits were lost
    await closed.catch((error) => console.error(error))
    closingHandles.delete(closed)
  }

  // If it never opened, the component was given that error.
  void handlePromise.then(close, () => {})
}

/**
 * Opening can fail because an unmounted component's handle has not closed yet, for example if it is
 * in the same room with another password. So if `open` fails while any handles are closing, we wait
 * for them and try once more.
 */
export async function openOrRetryAfterCloses<Opened>(open: () => Promise<Opened>): Promise<Opened> {
  try {
    return await open()
  } catch (error) {
    if (closingHandles.size === 0) {
      throw error
    }

    await Promise.allSettled(closingHandles)
    return open()
  }
}
