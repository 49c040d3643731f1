// Builds the object that the application gets with the `file` event. Through it, the application
// declines the file, or receives it either as a stream or as a complete `File`.

import type { IncomingFile, Transfer as TransferOptions } from '../../api.ts'
import { checkOptions } from '../../base/options.ts'
import type { Download } from './download.ts'
import { type FileOffer, isOffset } from './offer.ts'
import type { PartialFile } from './partial-file.ts'

const TRANSFER_OPTIONS = ['timeoutMs', 'signal', 'onProgress']

interface OfferedFile {
  readonly fileId: string
  readonly offer: FileOffer
  /** Collects the bytes for `accept()`. It may have some from before the page was reloaded. */
  readonly partial: PartialFile
  /** Asks the sender for the contents from this offset on. */
  download(offset: number, options: TransferOptions): Download
  decline(): void
}

export async function createIncomingFile(offered: OfferedFile): Promise<IncomingFile> {
  const { fileId, offer, partial, download, decline } = offered
  const { name, type, size, metadata } = offer

  let isAccepted = false
  const markAccepted = (method: string) => {
    if (isAccepted) {
      throw new TypeError(`${method}: the file has already been accepted`)
    }

    isAccepted = true
  }

  return {
    id: fileId,
    name,
    type,
    size,
    metadata,
    receivedBytes: await partial.storedBytes(),
    stream: (options = {}) => {
      const { offset = 0 } = options
      if (!isOffset(offset, size)) {
        throw new RangeError(`file.stream: offset must be a whole number from 0 to ${size}`)
      }

      checkOptions('file.stream', options, [...TRANSFER_OPTIONS, 'offset'])
      markAccepted('file.stream')

      return download(offset, options).readable()
    },
    accept: async (options = {}) => {
      checkOptions('file.accept', options, TRANSFER_OPTIONS)
      markAccepted('file.accept')

      const offset = await partial.load()
      await collect(download(offset, options), partial)
      return partial.finish()
    },
    decline,
  }
}

async function collect(download: Download, partial: PartialFile): Promise<void> {
  let bytes = await download.read()

  while (bytes !== undefined) {
    try {
      await partial.append(bytes)
    } catch (error) {
      // The device may be out of memory. The sender must not keep waiting for us.
      download.cancel(error)
      throw error
    }

    bytes = await download.read()
  }
}
