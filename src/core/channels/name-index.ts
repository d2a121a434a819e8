// A sorted index of channel names, in which a pattern finds all names that begin with its prefix.
import { binarySearch } from './binary-search.js'

interface HasName {
  readonly name: string
}

/** A block of the index is split in two when it grows beyond this many items. */
const maxBlock = 256

/** A binary search: returns the index of the first item whose name does not sort before `name`. */
const search = <Item>(items: readonly Item[], name: string, nameOf: (item: Item) => string): number =>
  binarySearch(items.length, (index) => nameOf(items[index] as Item) < name)

const ownName = ({ name }: HasName): string => name
const lastName = (block: readonly HasName[]): string => block[block.length - 1]?.name ?? ''

/** Items sorted by name. They are kept in short blocks, so that adding an item moves only a few others. */
export class NameIndex<Item extends HasName> {
  /** The blocks in ascending order. An empty block is removed immediately. */
  readonly #blocks: Item[][] = []

  /** Inserts an item at its sorted position, and splits its block in two if the block has grown too long. */
  add(item: Item): void {
    const blocks = this.#blocks
    const at = Math.min(search(blocks, item.name, lastName), blocks.length - 1)
    const block = blocks[at]
    if (!block) {
      blocks.push([item])
      return
    }
    block.splice(search(block, item.name, ownName), 0, item)
    if (block.length > maxBlock) {
      const upperHalf = block.splice(maxBlock / 2)
      blocks.splice(at + 1, 0, upperHalf)
    }
  }

  /** Removes an item, which must be in the index. */
  delete({ name }: Item): void {
    const at = search(this.#blocks, name, lastName)
    const block = this.#blocks[at]
    block?.splice(search(block, name, ownName), 1)
    if (block?.length === 0) this.#blocks.splice(at, 1)
  }

  /** Yields the items in order, starting with the first whose name does not sort before `name`. */
  *from(name: string): Generator<Item> {
    for (let at = search(this.#blocks, name, lastName); at < this.#blocks.length; at++) {
      const block = this.#blocks[at] as Item[]
      yield* block.slice(search(block, name, ownName))
    }
  }
}
