// Receives files into the origin-private file system, so that they need not fit into memory.
//
// Each tab writes to a folder of its own, and holds a Web Lock with that folder's name. The browser
// releases the lock when the tab closes or crashes, which tells other tabs to delete the folder.
import type { IncomingFile, Transfer } from 'waypost'

// Plain HTTP, older versions of Safari and Firefox's private windows have no files to write to.
const ownFolder = openOwnFolder().catch((error) => {
  console.warn('Received files must fit into memory, because the disk is unavailable.', error)
})

/** Resolves to a file that is read from the disk on demand, or else to one in memory. */
export async function receive(offer: IncomingFile, options: Transfer): Promise<File> {
  const folder = await ownFolder
  if (!folder) {
    return offer.accept(options)
  }

  const name = crypto.randomUUID()
  try {
    const handle = await folder.getFileHandle(name, { create: true })
    const destination = await handle.createWritable()
    await offer.stream(options).pipeTo(destination)

    // The browser guesses a stored file's type, and could run a peer's HTML as part of this site.
    // The offer's type is always harmless. Wrapping the file does not copy it.
    return new File([await handle.getFile()], offer.name, { type: offer.type })
  } catch (error) {
    // If we failed before accepting the offer, the sender is still waiting for an answer.
    offer.decline()
    await remove(folder, name)

    const isFull = (error as Error).name === 'QuotaExceededError'
    throw isFull ? new Error('there is not enough storage space', { cause: error }) : error
  }
}

async function openOwnFolder() {
  if (!globalThis.FileSystemFileHandle?.prototype.createWritable) {
    throw new Error('This page cannot write files.')
  }

  const root = await navigator.storage.getDirectory()
  const folders = await root.getDirectoryHandle('file-drop', { create: true })

  // Each of these requests waits for as long as the folder's tab is open.
  for await (const name of folders.keys()) {
    void navigator.locks.request(name, () => remove(folders, name))
  }

  const ownName = crypto.randomUUID()
  await holdLock(ownName)
  return folders.getDirectoryHandle(ownName, { create: true })
}

/** Resolves once this tab has the lock, which it keeps until it closes. */
function holdLock(name: string) {
  return new Promise<void>((resolve, reject) => {
    navigator.locks.request(name, () => new Promise(() => resolve())).catch(reject)
  })
}

/** Whatever cannot be deleted now is left for the next visit. */
async function remove(folder: FileSystemDirectoryHandle, name: string) {
  try {
    await folder.removeEntry(name, { recursive: true })
  } catch (error) {
    if ((error as Error).name !== 'NotFoundError') {
      console.warn('A temporary file could not be deleted.', error)
    }
  }
}
