/**
 * Derives the TypeScript type (`MessageOf`) and the codec (`MessageCodec`) of a message from its list of fields. The body
 * holds the fields in list order (wire spec sections 3.0 and 4.1). As in C dqlite, bytes after the last field are ignored.
 */

import { ByteReader, type ByteWriter } from '../../base/lib/bytes.ts';
import { type FieldCodec, type FieldTypes, fieldCodecs } from './fields.ts';
import { beginMessage, endMessage } from './framing.ts';

export type FieldList = Readonly<Record<string, keyof FieldTypes>>;

/** The type of a decoded message: its kind and its fields, except the unused ones. */
export type MessageOf<Kind extends string, List extends FieldList> = { readonly kind: Kind } & {
  readonly [Field in keyof List as List[Field] extends `unused${string}` ? never : Field]: FieldTypes[List[Field]];
};

type Message = Readonly<Record<string, unknown>>;

interface MessageField {
  readonly name: string;
  readonly codec: FieldCodec<unknown>;
  readonly isUnused: boolean;
}

export class MessageCodec {
  readonly kind: string;
  readonly type: number;
  /** The highest schema version of this message. Versions start at 0. */
  readonly maxSchema: number;
  readonly #fields: readonly MessageField[];
  readonly #schemaField: MessageField | undefined;

  constructor(kind: string, type: number, list: FieldList) {
    this.kind = kind;
    this.type = type;
    this.#fields = Object.entries(list).map(([name, field]) => ({
      name,
      codec: fieldCodecs[field] as FieldCodec<unknown>,
      isUnused: field.startsWith('unused'),
    }));
    this.#schemaField = this.#fields.find(field => field.codec.schemaOf !== undefined);
    this.maxSchema = this.#schemaField === undefined ? 0 : 1;
  }

  /** Decodes a message. The result shares memory with `body`. Throws `DecodeError`. */
  decode(body: Uint8Array, schema: number): Message {
    const reader = new ByteReader(body);
    const message: Record<string, unknown> = { kind: this.kind };
    for (const { name, codec, isUnused } of this.#fields) {
      const value = codec.decode(reader, name, schema);
      if (!isUnused) message[name] = value;
    }
    return message;
  }

  encode(writer: ByteWriter, message: Message): void {
    const schema = this.#schemaField?.codec.schemaOf?.(message[this.#schemaField.name]) ?? 0;
    const start = beginMessage(writer, this.type, schema);
    for (const { name, codec } of this.#fields) codec.encode(writer, message[name]);
    endMessage(writer, start);
  }
}

export function codecsOf<Kind extends string>(
  types: Readonly<Record<Kind, number>>,
  lists: Readonly<Record<Kind, FieldList>>,
): Readonly<Record<Kind, MessageCodec>> {
  const kinds = Object.keys(types) as Kind[];
  const codecs = kinds.map(kind => [kind, new MessageCodec(kind, types[kind], lists[kind])] as const);
  return Object.fromEntries(codecs) as Record<Kind, MessageCodec>;
}

export function indexByType(codecs: readonly MessageCodec[]): readonly (MessageCodec | undefined)[] {
  const result: (MessageCodec | undefined)[] = [];
  for (const codec of codecs) result[codec.type] = codec;
  return result;
}
