// Registers, evolves and deletes a schema with a reference through franz-go's registry client.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/sr"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func expect(holds bool, what string) {
	if !holds {
		log.Fatal("expected " + what)
	}
}

func trip(fields string) sr.Schema {
	return sr.Schema{
		Type:       sr.TypeProtobuf,
		Schema:     fmt.Sprintf(`syntax = "proto3"; import "go/stop.proto"; message Trip { %s }`, fields),
		References: []sr.SchemaReference{{Name: "go/stop.proto", Subject: "go/stop.proto", Version: 1}},
	}
}

func main() {
	ctx, client := context.Background(), must(sr.NewClient(sr.URLs(os.Args[1])))
	must(client.CreateSchema(ctx, "go/stop.proto", sr.Schema{Type: sr.TypeProtobuf, Schema: "message Stop {}"}))
	first := must(client.CreateSchema(ctx, "go-value", trip("Stop to = 1;")))
	expect(client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull}, "go-value")[0].Level == sr.CompatFull, "the new level")
	expect(must(client.CreateSchema(ctx, "go-value", trip("Stop to = 1; int32 seats = 2;"))).Version == 2, "a second version")
	expect(must(client.LookupSchema(ctx, "go-value", trip("Stop to = 1;"))).ID == first.ID, "the first id")
	expect(len(must(client.SchemaReferences(ctx, "go/stop.proto", 1))) == 2, "two referrers")
	expect(!must(client.CheckCompatibility(ctx, "go-value", -1, trip("string to = 1;"))).Is, "an incompatible schema")
	_, err := client.CreateSchema(ctx, "go-value", trip("string to = 1;"))
	var rejection *sr.ResponseError
	expect(errors.As(err, &rejection) && rejection.ErrorCode == 409, "a rejection")
	expect(len(must(client.DeleteSubject(ctx, "go-value", sr.SoftDelete))) == 2, "two deleted versions")
	expect(len(must(client.SchemaByID(ctx, first.ID)).References) == 1, "the deleted schema by its id")
}
