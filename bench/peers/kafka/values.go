package main

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// The number of distinct random values.
	randomCount = 64
	// The number of distinct JSON values. It is a prime and exceeds any batch, so that a batch never
	// has a value twice. That would compress far better than real data.
	jsonCount = 65_521
	// The size that the fields of a JSON value need.
	jsonBytesMin = 180
)

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(),
	"lz4":  kgo.Lz4Compression(),
	"zstd": kgo.ZstdCompression(),
}

// Value is the value of a record, with its CRC.
type Value struct {
	bytes []byte
	crc   uint32
}

// newValues returns the same values in every run: JSON if they will be compressed, or else random
// bytes.
func newValues(size int, isCompressed bool) []Value {
	source := rand.NewChaCha8([32]byte{})
	values := make([]Value, randomCount)
	if isCompressed {
		values = make([]Value, jsonCount)
	}
	for index := range values {
		bytes := make([]byte, size)
		if isCompressed {
			bytes = order(rand.New(source), size)
		} else {
			// This source never fails.
			_, _ = source.Read(bytes)
		}
		values[index] = Value{bytes, crc32.ChecksumIEEE(bytes)}
	}
	return values
}

// order returns an event of exactly size bytes, with ids, numbers and a few recurring words.
func order(random *rand.Rand, size int) []byte {
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	event := fmt.Appendf(nil,
		`{"type":"Order%s","id":"%016x","customer":%d,"sku":"SKU-%05d","cents":%d,"currency":"%s","time":%d,"note":"`,
		pick("Created", "Paid", "Shipped", "Cancelled"), random.Uint64(), random.IntN(1_000_000),
		random.IntN(20_000), random.IntN(50_000), pick("EUR", "USD", "GBP"),
		1_700_000_000_000+random.Int64N(60_000),
	)
	for len(event) < size {
		event = append(event, pick("leave ", "at ", "the ", "door ", "gift ", "call ", "first ", "fragile ")...)
	}
	return append(event[:size-2], `"}`...)
}
