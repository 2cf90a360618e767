// Answers with Go's own libraries, for the tests in ../query/go.rs.
//
// The input is a JSON list of questions. The output is a list with one answer for each, which is null if Go refuses the text.
package main

import (
	"encoding/json"
	"log"
	"os"
	"regexp"
	"strconv"
)

// A question has either a string literal, or a pattern and the values to match.
type question struct {
	Literal string
	Pattern string
	Values  []string
}

func answer(q question) any {
	if q.Literal != "" {
		text, err := strconv.Unquote(q.Literal)
		if err != nil {
			return nil
		}
		// A list of numbers, because JSON strings cannot hold invalid UTF-8.
		bytes := []int{}
		for _, b := range []byte(text) {
			bytes = append(bytes, int(b))
		}
		return bytes
	}
	// In Tempo a dot matches a line feed, and the pattern must match the whole value.
	pattern, err := regexp.Compile("(?s)" + q.Pattern)
	if err != nil {
		return nil
	}
	pattern.Longest()
	matching := []string{}
	for _, value := range q.Values {
		if at := pattern.FindStringIndex(value); at != nil && at[0] == 0 && at[1] == len(value) {
			matching = append(matching, value)
		}
	}
	return matching
}

func main() {
	var questions []question
	if err := json.NewDecoder(os.Stdin).Decode(&questions); err != nil {
		log.Fatal(err)
	}
	answers := []any{}
	for _, q := range questions {
		answers = append(answers, answer(q))
	}
	if err := json.NewEncoder(os.Stdout).Encode(answers); err != nil {
		log.Fatal(err)
	}
}
