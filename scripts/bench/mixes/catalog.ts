/** The mixes by name, which the benchmark and its application instances both need. */

import { countersMixes } from './counters.ts';
import { ledgerMix } from './ledger.ts';
import type { Mix } from './mix.ts';
import { withFullTextIndex } from './shop-fts.ts';
import { pacedReadsMix, shopMix } from './shop.ts';
import { tpccMix } from './tpcc.ts';

export type MixName = 'shop' | 'tpcc' | 'ledger' | 'shop-fts' | 'paced-reads' | keyof typeof countersMixes;

/** `size` scales the data, in percent. */
export function mixesOf(size: number): Record<MixName, Mix> {
  const shop = shopMix(size);
  return {
    shop,
    tpcc: tpccMix(size),
    ledger: ledgerMix,
    'shop-fts': withFullTextIndex(shop),
    'paced-reads': pacedReadsMix(size),
    ...countersMixes,
  };
}
