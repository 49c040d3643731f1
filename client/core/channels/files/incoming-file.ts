// Builds the object that the application gets with the `file` event. Through it, the application
// declines the file, or receives it either as a stream or as a complete `File`.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import type { IncomingFile, Transfer as TransferOptions } from '../../api.ts'
import { checkOptions } from '../../base/options.ts'
import type { Beginning, Download } from './download.ts'
import type { FileOffer } from './offer.ts'
import type { PartialFile } from './partial-file.ts'

const TRANSFER_OPTIONS = ['timeoutMs', 'signal', 'onProgress']

interface OfferedFile {
  readonly fileId: string
  readonly offer: FileOffer
  /** Collects the bytes for `accept()`. It may have some from before the page was reloaded. */
  readonly partial: PartialFile
  /** Asks the sender for the contents that follow the beginning. */
  download(beginning: Beginning, options: TransferOptions): Download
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
      checkOptions('file.stream', options, [...TRANSFER_OPTIONS, 'resumeFrom'])

      const { resumeFrom: contents = new Blob([]) } = options
      if (!(contents instanceof Blob) || contents.size > size) {
        throw new TypeError(`file.stream: resumeFrom must be a Blob of at most ${size} bytes`)
      }

      markAccepted('file.stream')

      return download({ contents, truncate: refuseToContinue }, options).readable()
    },
    accept: async (options = {}) => {
      checkOptions('file.accept', options, TRANSFER_OPTIONS)
      markAccepted('file.accept')

      await collect(download(await partial.load(), options), partial)
      return partial.finish()
    },
    decline,
  }
}

/** We cannot take back what the application has already saved. */
function refuseToContinue(): never {
  throw new WaypostError('unverified', '`resumeFrom` is not the beginning of the offered file', {
    hint: 'Delete what you have saved, and ask for the file again.',
  })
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
